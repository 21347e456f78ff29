// SPDX-License-Identifier: Apache-2.0

// Prints the code of each step; see ../refusals_test.go.

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <zookeeper/zookeeper.h>

static zhandle_t *zh;
static char data[1 << 20], answer[1024];

static void ignore(zhandle_t *zh, int type, int state, const char *path, void *context) {}

static int run(const char *op, const char *path, int size) {
	int mode = strstr(op, "ephemeral") ? ZOO_EPHEMERAL : 0, room = sizeof answer;
	struct Stat stat;
	if (strcmp(op, "connect") == 0) return (zh = zookeeper_init(path, ignore, 30000, NULL, NULL, 0)) ? ZOK : ZSYSTEMERROR;
	if (strcmp(op, "set") == 0) return zoo_set(zh, path, data, size, -1);
	if (strcmp(op, "watch") == 0) return zoo_get(zh, path, 1, answer, &room, &stat);
	if (strcmp(op, "reconfig") == 0) return zoo_reconfig(zh, NULL, "99", NULL, -1, answer, &room, &stat);
	if (strncmp(op, "multi", 5) != 0) return zoo_create(zh, path, data, size, &ZOO_OPEN_ACL_UNSAFE, mode, answer, room);
	zoo_op_t ops[2];
	zoo_op_result_t results[2];
	zoo_check_op_init(&ops[0], "/", -1);
	zoo_create_op_init(&ops[1], path, data, size, &ZOO_OPEN_ACL_UNSAFE, mode, answer, room);
	return zoo_multi(zh, 2, ops, results);
}

int main(int argc, char **argv) {
	setlinebuf(stdout);
	for (int i = 1; i + 2 < argc; i += 3) printf("%d\n", run(argv[i], argv[i + 1], atoi(argv[i + 2])));
	return 0;
}
