// SPDX-License-Identifier: Apache-2.0

package state

import (
	"slices"
	"strconv"
	"strings"

	"github.com/zk/zk/internal/util/zkpath"
)

// quotaRoot returns the path of the subtree to which a quota znode applies. If
// path has the form /zookeeper/quota/ROOT/name, the result is /ROOT (DM-70). ok
// is false for any other path. A quota on the root of the tree is not supported
// (DM-77).
func quotaRoot(path, name string) (root string, ok bool) {
	if !strings.HasPrefix(path, QuotaPath+"/") || !strings.HasSuffix(path, "/"+name) ||
		len(path) == len(QuotaPath)+1+len(name) {
		return "", false
	}
	return path[len(QuotaPath) : len(path)-len(name)-1], true
}

// isUsage reports whether path is the stats znode of a quota, which holds the
// current usage. The data of such a znode changes without a watch event
// (DM-36).
func isUsage(path string) bool {
	_, ok := quotaRoot(path, statsName)
	return ok
}

// mayChangeQuota reports whether a session with the identities ids may perform
// the step p, which has passed all other checks. Creating, changing or deleting
// a quota requires PermAdmin on the znode that the quota limits, so that no
// client can put a limit on another client's data (DM-79). A step that touches
// no quota is always allowed.
func (s *State) mayChangeQuota(d *draft, p *step, ids []Identity) bool {
	if !zkpath.Within(p.path, QuotaPath) {
		return true
	}
	may := func(path string) bool {
		limited, ok := limitedBy(path)
		return !ok || d.administers(limited, ids)
	}
	switch p.op.Kind {
	case Create, Claim:
		return may(p.path) && !slices.ContainsFunc(p.parents, func(dir string) bool { return !may(dir) })
	case Set, SetACL, Delete:
		return may(p.path)
	case DeleteTree:
		var found Trail // caches which ancestors of the limited paths exist
		return may(p.path) && Descendants(s.nodes.get(p.path), func(n *Znode) bool {
			limited, ok := limitedBy(n.Path())
			if !ok {
				return true
			}
			in := found.Follow(limited, func(path string) bool { return s.nodes.get(path) != nil })
			return s.nodes.get(limited[:in[len(in)-1]]).ACL().Allows(PermAdmin, ids)
		})
	}
	return true
}

// limitedBy returns the path of the subtree that a quota limits, given the path
// of the quota's limits znode or stats znode. ok is false for any other path.
func limitedBy(path string) (limited string, ok bool) {
	if limited, ok = quotaRoot(path, LimitsName); !ok {
		limited, ok = quotaRoot(path, statsName)
	}
	return limited, ok
}

// administers reports whether the identities ids have PermAdmin on the znode at
// path. If that znode does not exist, it checks the nearest ancestor that does.
func (d *draft) administers(path string, ids []Identity) bool {
	n, ok := d.get(path)
	for ; !ok; n, ok = d.get(path) {
		path = zkpath.Parent(path)
	}
	return n.acl.Allows(PermAdmin, ids)
}

// quotaOf returns the root of the quota towards which path counts, which is the
// deepest znode at or above path that has a quota (DM-73).
func (t *tree) quotaOf(path string) (root string, ok bool) {
	if len(t.quotas) == 0 || zkpath.Within(path, QuotaPath) {
		return "", false
	}
	if in := t.covered.Follow(path, t.hasQuota); len(in) > 0 {
		return path[:in[len(in)-1]], true
	}
	return "", false
}

func (t *tree) hasQuota(path string) bool { return t.lengths.MayHave(path) && t.quotas[path] }

// setQuota records whether the subtree at path has a quota.
func (t *tree) setQuota(path string, limited bool) {
	t.covered = (Trail{})
	if limited == t.quotas[path] {
		return
	}
	if limited {
		t.lengths.Add(path, 1)
		t.quotas[path] = true
	} else {
		t.lengths.Add(path, -1)
		delete(t.quotas, path)
	}
}

// dropQuota is called when n is deleted. If n is the limits znode of a quota,
// it unregisters that quota.
func (t *tree) dropQuota(n *Znode) {
	if root, ok := quotaRoot(n.Path(), LimitsName); ok {
		t.setQuota(root, false)
	}
}

// account adds count znodes and the given number of bytes to the usage of the
// quota that covers path, if there is such a quota.
func (t *tree) account(path string, count, bytes int64) {
	root, _ := t.quotaOf(path)
	t.charge(root, count, bytes)
}

// charge adds count znodes and the given number of bytes to the usage of the
// quota on the subtree root. It does nothing if root is "". The quota's stats
// znode is rewritten in place, which changes neither its version nor its mtime,
// and fires no event (DM-36).
func (t *tree) charge(root string, count, bytes int64) {
	if root == "" || count == 0 && bytes == 0 {
		return
	}
	if n := t.nodes.get(QuotaPath + root + "/" + statsName); n != nil {
		use := parseUsage(n.Data())
		use.count += count
		use.bytes += bytes
		t.rewrite(n, use)
		if limits := t.nodes.get(QuotaPath + root + "/" + LimitsName); limits != nil && (count > 0 || bytes > 0) {
			f := quotaFields(limits.Data())
			above := func(key string, used int64) bool { limit := f.get(key); return limit > -1 && used > limit }
			if above("count", use.count) || above("bytes", use.bytes) {
				t.OverSoft = root
			}
		}
	}
}

// recount computes the usage of a quota by walking the subtree at root,
// including root itself, and writes the result to the stats znode n (DM-72).
func (t *tree) recount(n *Znode, root string) {
	var use usage
	if top := t.nodes.get(root); top != nil {
		add := func(n *Znode) bool {
			if !zkpath.Within(n.Path(), QuotaPath) { // quota znodes count towards no quota (DM-77)
				use.count++
				use.bytes += int64(len(n.Data()))
			}
			return true
		}
		Descendants(top, add)
		add(top)
	}
	t.rewrite(n, use)
}

func (t *tree) rewrite(n *Znode, use usage) {
	data := "count=" + strconv.FormatInt(use.count, 10) + ",bytes=" + strconv.FormatInt(use.bytes, 10)
	t.bytes += int64(len(data) - len(n.Data()))
	t.update(n, func() { n.write(data, false) })
}

// usage is what counts towards a quota: a number of znodes, and the bytes of
// their data.
type usage struct{ count, bytes int64 }

func parseUsage(s string) usage {
	f := quotaFields(s)
	return usage{f.get("count"), f.get("bytes")}
}

// exceeds reports whether adding count znodes and the given number of bytes at
// path would exceed a hard limit of the quota that covers path (DM-75). Soft
// limits never reject a write.
//
// The check uses the usage from before the current transaction, and ignores
// what the transaction's earlier operations have added (DM-65).
func (t *tree) exceeds(path string, count, bytes int64) bool {
	root, ok := t.quotaOf(path)
	if !ok {
		return false
	}
	limits, stats := t.nodes.get(QuotaPath+root+"/"+LimitsName), t.nodes.get(QuotaPath+root+"/"+statsName)
	if limits == nil || stats == nil {
		return false
	}
	f, use := quotaFields(limits.Data()), parseUsage(stats.Data())
	over := func(limit string, used, add int64) bool {
		hard := f.get(limit)
		return add != 0 && hard > -1 && used+add > hard
	}
	return over("countHardLimit", use.count, count) || over("byteHardLimit", use.bytes, bytes)
}

// createExceeds reports whether creating the znode at path, together with its
// missing parents, would exceed a hard quota. parents lists the nearest parent
// first. Each new znode counts towards the deepest quota at or above it, so
// several quotas may be involved (DM-73).
func (t *tree) createExceeds(path string, parents []string, bytes int64) bool {
	root, _ := t.quotaOf(path)
	count := int64(1)
	for _, p := range parents {
		if r, _ := t.quotaOf(p); r != root {
			if t.exceeds(path, count, bytes) {
				return true
			}
			path, root, count, bytes = p, r, 0, 0
		}
		count++
	}
	return t.exceeds(path, count, bytes)
}

type quotaText string

func quotaFields(s string) quotaText { return quotaText(s) }

// get returns the number for key in the text of a quota, which looks like
// "count=1,bytes=2=;byteHardLimit=3" (DM-71). It returns -1 if the key is
// missing or its value is not a number.
func (q quotaText) get(key string) int64 {
	for part := range strings.FieldsFuncSeq(string(q), func(r rune) bool { return r == ',' || r == ';' }) {
		k, v, _ := strings.Cut(part, "=")
		if k == key {
			n, err := strconv.ParseInt(strings.TrimRight(v, "="), 10, 64)
			if err != nil {
				return -1
			}
			return n
		}
	}
	return -1
}
