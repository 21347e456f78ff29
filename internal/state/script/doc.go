// SPDX-License-Identifier: Apache-2.0

// Package script runs scripts of requests on a state, for the tests of the
// state and of watches. Running a golden script reproduces it: each command's
// output follows it, indented by a tab.
//
//	as NAME                                       the session the next commands are of
//	open NAME [limit=N] [SCHEME:ID ...]           a session and its watches
//	local NAME [SCHEME:ID ...], upgrade NAME      a session that the state does not know, and what lets it know
//	close NAME, expire NAME [term=N], kill NAME, attach NAME [password=P] [mark=old], auth NAME SCHEME:ID ...
//	create PATH [data=D|null] [MODE ...] [ttl=N] [acl=LIST]
//	set PATH D [v=N], delete PATH [v=N], setacl PATH LIST [v=N], check PATH [v=N], deltree PATH
//	created PATH ZXID, absent PATH, children PATH OP N
//	txn, one step on each line, end
//	reap PATH [token=N] [term=N], member ID STORAGE ADDR, config ID[:observer] ...
//	time +MS, quota on|off, ttl on|off, restore
//	stat PATH, get PATH, ls PATH, getacl PATH, zxid, bytes
//	watch NAME KIND PATH, unwatch NAME KIND PATH, checkwatch NAME KIND PATH
//
// LIST is PERMS:SCHEME:ID[,...], "open" or "creator"; a PATH or D with special
// characters is a Go string.
package script
