// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/jute"
)

// values is a reply in comparable form: text, and numbers of which only the order is compared.
type values struct {
	text  []string
	zxids []int64
}

func (v *values) say(format string, args ...any) {
	v.text = append(v.text, fmt.Sprintf(format, args...))
}

func (v *values) stat(st zk.Stat, who func(zk.SessionID) string) {
	v.zxids = append(v.zxids, int64(st.Czxid), int64(st.Mzxid), int64(st.Pzxid))
	v.say("stat(v=%d,cv=%d,av=%d,owner=%s,len=%d,children=%d,modified=%t,changed=%t,timed=%t)", st.Version, st.Cversion, st.Aversion,
		who(st.EphemeralOwner), st.DataLength, st.NumChildren, st.Mzxid != st.Czxid, st.Pzxid != st.Czxid, st.Ctime.UnixMilli() > 0 && !st.Mtime.Before(st.Ctime))
}

func (v *values) data(b []byte) {
	if b == nil {
		v.say("null")
	} else {
		v.say("%q", b)
	}
}

func (v *values) acl(acl []zk.ACL) {
	for _, a := range acl {
		v.say("acl(%d,%s,%s)", a.Perm, a.Scheme, a.ID)
	}
}

// reply decodes a reply's body. Sets are sorted: ZooKeeper gives them in the order of a hash table.
func (v *values) reply(op opcode, body []byte, who func(zk.SessionID) string) {
	d := newDecoder(body)
	switch op {
	case opCreate, opSync:
		v.say("path %s", d.Text())
	case opCreate2, opCreateContainer, opCreateTTL:
		v.say("path %s", d.Text())
		v.stat(d.Stat(), who)
	case opExists, opSetData, opSetACL:
		v.stat(d.Stat(), who)
	case opGetData:
		v.data(d.Buffer())
		v.stat(d.Stat(), who)
	case opGetACL:
		v.acl(d.ACL())
		v.stat(d.Stat(), who)
	case opGetChildren, opGetEphemerals:
		v.set(d.Texts())
	case opGetChildren2:
		v.set(d.Texts())
		v.stat(d.Stat(), who)
	case opCountChildren, opAddWatch:
		v.say("%d", d.Int())
	case opWhoAmI:
		var ids []string
		for range d.Count(8) {
			ids = append(ids, d.NullableText()+":"+d.NullableText())
		}
		v.set(ids)
	case opMulti, opMultiRead:
		for {
			var h multiHeader
			h.decode(d)
			v.say("step(%d,%t,%d)", h.op, h.done, h.code)
			if d.Err() != nil || h.done {
				break
			}
			switch {
			case h.op == opError:
				v.say("code %d", d.Int())
			case h.op == opDelete || h.op == opCheck:
			default:
				v.stepResult(h.op, d, who)
			}
		}
	}
	v.say("rest %d, %v", len(d.Rest()), d.Err())
}

func (v *values) stepResult(op opcode, d *jute.Decoder, who func(zk.SessionID) string) {
	switch op {
	case opCreate:
		v.say("path %s", d.Text())
	case opCreate2:
		v.say("path %s", d.Text())
		v.stat(d.Stat(), who)
	case opSetData:
		v.stat(d.Stat(), who)
	case opGetData:
		v.data(d.Buffer())
		v.stat(d.Stat(), who)
	case opGetChildren:
		v.set(d.Texts())
	}
}

func (v *values) set(ss []string) {
	slices.Sort(ss)
	v.say("{%s}", strings.Join(ss, " "))
}

// sorted orders events as sets are ordered.
func sorted(events []rawEvent) []rawEvent {
	return slices.SortedFunc(slices.Values(events), func(a, b rawEvent) int {
		return cmp.Or(cmp.Compare(a.path, b.path), cmp.Compare(a.kind, b.kind))
	})
}
