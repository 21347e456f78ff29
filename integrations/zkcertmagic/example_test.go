// SPDX-License-Identifier: Apache-2.0

package zkcertmagic_test

import (
	"context"
	"fmt"
	"log"

	"github.com/caddyserver/certmagic"

	"github.com/zk/zk"
	"github.com/zk/zk/integrations/zkcertmagic"
)

func Example() {
	ctx, cfg, password := context.Background(), zk.Config{}, "from your secret store"

	cfg.Auth = []zk.Auth{{Scheme: "digest", Cred: []byte("certs:" + password)}}
	m, err := zk.Open(ctx, cfg)
	if err != nil {
		log.Fatal(err)
	}
	certmagic.Default.Storage = zkcertmagic.New(m, "/app/certs")
	defer m.Close()

	// A server would now call certmagic.HTTPS, which stores keys like this one.
	key := certmagic.StorageKeys.SitePrivateKey("ca", "example.com")
	if err := certmagic.Default.Storage.Store(ctx, key, []byte("private")); err != nil {
		log.Fatal(err)
	}
	fmt.Println(certmagic.Default.Storage.List(ctx, "certificates/ca/example.com", false))
	// Output: [certificates/ca/example.com/example.com.key] <nil>
}
