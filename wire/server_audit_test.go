// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"log/slog"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkproto"
	"github.com/zk/zk/zktest"
)

// auditBuffer collects an audit log.
type auditBuffer struct {
	mu   sync.Mutex
	text strings.Builder
}

func (r *auditBuffer) Write(p []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.text.Write(p)
}

var varying = regexp.MustCompile(`time=\S+ level=INFO msg=audit |session=0x\S+ | zxid=0x\S+|ip=\S+ `)

// take returns the new records, without the fields that vary between runs.
func (r *auditBuffer) take() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := varying.ReplaceAllString(r.text.String(), "")
	r.text.Reset()
	return s
}

// A change that the server rejects has one audit record, like one that reaches
// the session. So do identities, and a reconfig's record names its client
// (OP-30, OP-35).
func TestRejectedRequestsAreAudited(t *testing.T) {
	var log auditBuffer
	cfg := zk.Config{Audit: slog.New(slog.NewTextHandler(&log, nil)), SuperDigest: zk.DigestID("super:secret")}
	bubble(t, 3, zktest.Config{Base: cfg}, func(s *Server) { s.Reconfig = true }, func(t *testing.T, e *ensemble) {
		i := (e.leader() + 1) % 3
		c, gone := e.open(i), zktest.Name((i+1)%3)
		log.take()
		nobody, super := `user="" `, `user="super,`+zk.DigestID("super:secret")+`" `
		const malformed = `result=failure err="undecodable request"` + "\n"
		for _, tc := range []struct {
			what string
			code zk.Code
			op   zkproto.Opcode
			body []byte
			want string
		}{
			{"a create", zk.ErrMarshalling, zkproto.OpCreate, nil, nobody + "op=create " + malformed},
			{"a create with a TTL", zk.ErrMarshalling, zkproto.OpCreateTTL, path("/a"),
				nobody + "op=create " + malformed},
			{"a delete", zk.ErrMarshalling, zkproto.OpDelete, path("/a"), nobody + "op=delete " + malformed},
			{"a set", zk.ErrMarshalling, zkproto.OpSetData, path("/a"), nobody + "op=set " + malformed},
			{"a setACL", zk.ErrMarshalling, zkproto.OpSetACL, path("/a"), nobody + `op="set acl" ` + malformed},
			{"a multi", zk.ErrMarshalling, zkproto.OpMulti, nil, nobody + "op=txn " + malformed},
			{"a reconfig", zk.ErrMarshalling, zkproto.OpReconfig, nil, nobody + "op=reconfig " + malformed},
			{"an identity", zk.ErrMarshalling, zkproto.OpAuth, nil, nobody + `op="add auth" ` + malformed},
			{"a read", zk.ErrMarshalling, zkproto.OpGetData, nil, ""},
			{"a bad path", zk.ErrBadArguments, zkproto.OpDelete, pathVersion("a", -1),
				nobody + `op=delete path=a result=failure err="bad arguments"` + "\n"},
			{"an anonymous reconfig", zk.ErrNoAuth, zkproto.OpReconfig, reconfigBody("", gone, "", -1),
				nobody + `op=reconfig result=failure err="not authorized"` + "\n"},
			{"a password", 0, zkproto.OpAuth, authBodyOf("digest", "super:secret"),
				super + `op="add auth" auth="super:,digest:` + zk.DigestID("super:secret") + `" result=success` + "\n"},
			{"a bad reconfig", zk.ErrBadArguments, zkproto.OpReconfig, reconfigBody("nonsense", "", "", -1),
				super + `op=reconfig result=failure err="bad arguments"` + "\n"},
			{"a reconfig", 0, zkproto.OpReconfig, reconfigBody("", gone, "", -1),
				`op="remove member" member=` + gone + " result=success\n" + super + "op=reconfig result=success\n"},
			{"a forbidden scheme", zk.ErrAuthFailed, zkproto.OpAuth, authBodyOf("sasl", "alice"),
				super + `op="add auth" auth=sasl result=failure err="authentication failed"` + "\n"},
		} {
			c.want(tc.code, tc.op, tc.body)
			if got := log.take(); got != tc.want {
				t.Errorf("%s logged\n%s, want\n%s", tc.what, got, tc.want)
			}
		}
		for op, want := range map[zkproto.Opcode]string{
			20: nobody + `op="opcode 20" result=failure err="not implemented at this feature level"` +
				"\n",
			zkproto.OpCheck: "",
		} {
			c := e.open(i)
			log.take()
			c.want(zk.ErrUnimplemented, op, pathVersion("/a", -1))
			if got := log.take(); got != want {
				t.Errorf("opcode %d logged\n%s, want\n%s", op, got, want)
			}
		}
	})
}
