// SPDX-License-Identifier: Apache-2.0

package zkkoanf_test

import (
	"context"
	"testing"

	"github.com/zk/zk/integrations/zkkoanf"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

func TestTypedTextIsUnderstood(t *testing.T) {
	zktest.Run(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		must, tree := testkit.Must, recipes.NewTree(c.Member(0), "/")
		rows := map[string]string{"8080\n": "8080", "\ufefftrue\r\n": "true", "\ufeff5s": "5s", "-0.5\n": "-0.5", "0x1f\n": "0x1f", "30d\n": "30d"}
		for _, whole := range []string{"c2VjcmV0\n", "0123456789012345678901234567890\n", "1234567d\n", "1\n2\n", "1\n\n", "1\r", "\n", "\xff\xfe\n", "\x00\x00\x00\n"} {
			rows[whole] = whole
		}
		for data, want := range rows {
			must(t, tree.Put(ctx, "/config/key", []byte(data)))
			p, err := zkkoanf.Subtree(ctx, c.Member(0), "/config")
			must(t, err)
			if got, err := p.Read(); got["key"] != want {
				t.Errorf("%q is read as %q, %v; want %q", data, got["key"], err, want)
			}
			p.Close()
		}

		must(t, tree.Put(ctx, "/document", []byte("\ufeff{}\r\n")))
		p, err := zkkoanf.Znode(ctx, c.Member(0), "/document")
		must(t, err)
		defer p.Close()
		if got, err := p.ReadBytes(); string(got) != "{}\r\n" {
			t.Errorf("the document is %q, %v; want it without its mark", got, err)
		}
	})
}
