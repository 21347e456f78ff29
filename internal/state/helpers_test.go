// SPDX-License-Identifier: Apache-2.0

package state

// These build operations and ACLs as package zk does for programs.

func OpCreate(path string, data []byte, mode CreateMode) Op {
	return Op{Kind: Create, Path: path, Data: string(data), Null: data == nil, Mode: mode}
}

func OpSet(path string, data []byte, version int32) Op {
	return Op{Kind: Set, Path: path, Data: string(data), Null: data == nil, Version: version}
}

func OpDelete(path string, version int32) Op { return Op{Kind: Delete, Path: path, Version: version} }

func OpCheck(path string, version int32) Op { return Op{Kind: Check, Path: path, Version: version} }

func OpCheckCreated(path string, t Token) Op { return Op{Kind: CheckCreated, Path: path, Token: t} }

func OpCheckAbsent(path string) Op { return Op{Kind: CheckAbsent, Path: path} }

func OpCheckChildren(path string, cmp Cmp, n int) Op {
	return Op{Kind: CheckChildren, Path: path, Cmp: cmp, N: int64(n)}
}

func OpSetACL(path string, acl []ACL, version int32) Op {
	return Op{Kind: SetACL, Path: path, Version: version, ACL: acl}
}

func (o Op) WithTTL(ms int64) Op {
	o.N, o.HasTTL = ms, true
	return o
}

func (o Op) WithACL(acl ...ACL) Op {
	o.ACL = acl
	return o
}

func CreatorACL() []ACL { return []ACL{{PermAll, SchemeAuth, ""}} }

func ReadACL() []ACL { return []ACL{{PermRead, SchemeWorld, "anyone"}} }
