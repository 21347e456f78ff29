// SPDX-License-Identifier: Apache-2.0

// Package script runs text scripts of requests against a state machine, for the
// tests of the state and of watches.
//
// A script is also its own golden file. Each command is followed by its
// expected output, indented by a tab. [Play] returns the script with the actual
// output in those places, so a test passes if the result equals the input.
//
// These are the commands:
//
//	as NAME                                       select the session for the following commands
//	open NAME [limit=N] [SCHEME:ID ...]           open a session, which can set watches
//	local NAME [SCHEME:ID ...], upgrade NAME      open a local session; register it with the state
//	close NAME, expire NAME [term=N], kill NAME, attach NAME [password=P], auth NAME SCHEME:ID ...
//	create PATH [data=D|null] [MODE ...] [ttl=N] [acl=LIST]
//	set PATH D [v=N], delete PATH [v=N], setacl PATH LIST [v=N], check PATH [v=N], deltree PATH
//	created PATH ZXID, absent PATH, children PATH OP N
//	txn, one step on each line, end
//	reap PATH [token=N] [term=N], member ID STORAGE ADDR, config ID[:observer] ...
//	time +MS, quota on|off, ttl on|off, restore
//	stat PATH, get PATH, ls PATH, getacl PATH, zxid, bytes
//	watch NAME KIND PATH, unwatch NAME KIND PATH, checkwatch NAME KIND PATH
//
// LIST is an ACL, written as PERMS:SCHEME:ID[,...], "open" or "creator". D is a
// znode's data. Write a PATH or D that contains special characters as a quoted
// Go string.
package script
