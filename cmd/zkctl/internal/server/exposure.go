// SPDX-License-Identifier: Apache-2.0

package server

import (
	"context"
	"errors"

	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/internal/platform/socket"
)

// checkExposure rejects a server that other machines can reach, if it would
// admit unauthenticated peers or clients, or keep its data only in memory.
// zk.Open and wire.Server make similar checks, but their errors name no flags,
// and wire.Server's check runs only after the member has joined its ensemble.
func (f *Config) checkExposure(ctx context.Context) error {
	var problems []error
	refuse := func(format string, args ...any) { problems = append(problems, exit.Usagef(format, args...)) }

	peerAddr, _ := f.peerAddrs()
	reachable := socket.BindsBeyondLoopback(ctx, peerAddr)
	switch {
	case !reachable || f.Insecure || f.authenticatesMembers():
	case f.TLS.CA != "":
		refuse("with --tls-ca alone, any client's certificate could join the ensemble at %s: "+
			"give --peer-ca or --secret-file, or --insecure to accept that. "+
			"A running ensemble needs --peer-ca: see docs/SECURITY.md#use-your-own-certificates", peerAddr)
	default:
		refuse("anyone who can reach %s could join the ensemble and read everything: "+
			"give --secret-file or --peer-ca, or --insecure to accept that. To add a secret to a running ensemble, "+
			"give --secret-file and --insecure for one rolling restart: see docs/SECURITY.md#add-a-secret", peerAddr)
	}

	onlyTLS := f.secureAddr == "" && !f.PlainToo
	for _, port := range [...]struct {
		addr string
		tls  bool
	}{{f.ClientAddr, onlyTLS}, {f.MigrateAddr, onlyTLS}, {f.secureAddr, true}} {
		if !socket.BindsBeyondLoopback(ctx, port.addr) {
			continue
		}
		reachable = true
		if !f.Anonymous && !f.SASL.Required && (!port.tls || f.TLS.CA == "") {
			refuse("anyone who can reach %s could read and change the tree: require a login with --jaas-file and "+
				"--require-sasl, or with --tls-ca and no --plain-too, or give --anonymous to accept that", port.addr)
		}
	}

	if f.AdminAccess == "" && socket.BindsBeyondLoopback(ctx, f.AdminAddr) {
		refuse("through a proxy or a sidecar on this machine, anyone who can reach %s could read the tree: "+
			"give --admin-access none to serve only health and metrics, or --admin-access read to accept that",
			f.AdminAddr)
	}

	if reachable && f.Dir == "" && !f.InMemory && f.DevCluster == 0 {
		refuse("without --dir, the data would be lost when all members stop: give --dir, or --in-memory to accept that")
	}
	return errors.Join(problems...)
}

// authenticatesMembers reports whether members have credentials that clients
// lack.
func (f *Config) authenticatesMembers() bool { return f.SecretFile != "" || f.PeerCA != "" }
