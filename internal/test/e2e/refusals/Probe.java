// SPDX-License-Identifier: Apache-2.0

import java.util.List;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.Op;
import org.apache.zookeeper.ZooDefs.Ids;
import org.apache.zookeeper.admin.ZooKeeperAdmin;

/** Prints the code of each step; see ../refusals_test.go. */
public class Probe {
    static ZooKeeperAdmin client;

    static void run(String op, String path, byte[] data) throws Exception {
        CreateMode mode = op.endsWith("ephemeral") ? CreateMode.EPHEMERAL : CreateMode.PERSISTENT;
        if (op.equals("connect")) {
            client = new ZooKeeperAdmin(path, 30000, event -> {});
        } else if (op.equals("set")) {
            client.setData(path, data, -1);
        } else if (op.equals("watch")) {
            client.getData(path, true, null);
        } else if (op.equals("reconfig")) {
            client.reconfigure((String) null, "99", null, -1, null);
        } else if (op.startsWith("multi")) {
            client.multi(List.of(Op.check("/", -1), Op.create(path, data, Ids.OPEN_ACL_UNSAFE, mode)));
        } else {
            client.create(path, data, Ids.OPEN_ACL_UNSAFE, mode);
        }
    }

    public static void main(String[] args) throws Exception {
        for (int i = 0; i < args.length; i += 3) {
            try {
                run(args[i], args[i + 1], new byte[Integer.parseInt(args[i + 2])]);
                System.out.println(0);
            } catch (KeeperException e) {
                System.out.println(e.code().intValue());
            }
        }
        System.exit(0);
    }
}
