// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"

	"github.com/zk/zk/discover"
)

// addressBook resolves ClientConfig.Servers or ClientConfig.Discover to server
// addresses for one zk.Remote. It also records which host name led to each
// address, so that it knows which names to accept in the server's TLS
// certificate.
type addressBook struct {
	sources []source

	mu sync.Mutex // guards byAddress, and the fields found and failed of each source

	// A server's TLS certificate can be for the host name that the client
	// looked up, or for the host in the address that the lookup returned.
	// byAddress is true if the last server's certificate was of the second
	// kind. The next connection then tries the host in the dialed address
	// first.
	byAddress bool
}

// source is one origin of server addresses: an entry of ClientConfig.Servers,
// one name in a discover.Names, or a Discovery of any other type.
type source struct {
	name   string // "" for a Discovery other than discover.Names
	lookUp func(context.Context) ([]string, error)
	found  []string // the addresses from the last successful lookup
	failed bool     // a later lookup has failed, so found may be stale
}

func newAddressBook(cfg *ClientConfig) (*addressBook, error) {
	if (len(cfg.Servers) == 0) == (cfg.Discover == nil) {
		return nil, errors.New("set either Servers or Discover")
	}
	b := &addressBook{}
	for _, addr := range cfg.Servers {
		b.sources = append(b.sources, source{name: addr, found: []string{addr}})
	}
	if cfg.Discover == nil {
		return b, nil
	}
	lookUp, err := cfg.Discover.Gathering()
	if err != nil {
		return nil, fmt.Errorf("ClientConfig.Discover: %w", err)
	}
	names, ok := cfg.Discover.(discover.Names)
	if !ok {
		b.sources = []source{{lookUp: lookUp}}
	}
	for name := range strings.FieldsSeq(string(names)) {
		if lookUp, err = discover.Names(name).Gathering(); err != nil {
			return nil, fmt.Errorf("ClientConfig.Discover: %w", err)
		}
		b.sources = append(b.sources, source{name: name, lookUp: lookUp, found: []string{name}})
	}
	return b, nil
}

// servers looks up each configured source of addresses, such as a host name,
// and returns the addresses of all servers. If a host name cannot be resolved,
// the addresses from its last successful lookup stay in use. A lookup signals
// this case by returning the name itself rather than an error.
func (b *addressBook) servers(ctx context.Context) ([]string, error) {
	for i := range b.sources {
		s := &b.sources[i]
		var found []string
		if s.lookUp != nil {
			var err error
			if found, err = s.lookUp(ctx); err != nil {
				return nil, err
			}
		}
		b.mu.Lock()
		if len(found) > 0 && !slices.Equal(found, []string{s.name}) {
			s.found, s.failed = slices.Clone(found), false
		} else {
			s.failed = !slices.Equal(s.found, []string{s.name})
		}
		b.mu.Unlock()
	}
	return b.addresses(), nil
}

// addresses returns the addresses that are currently known from all sources,
// without doing a lookup.
func (b *addressBook) addresses() (addrs []string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, s := range b.sources {
		addrs = append(addrs, s.found...)
	}
	return addrs
}

// onlyRemembers reports whether addr is known only from the past or from a
// member's announcement, meaning that no source has returned it in its latest
// lookup.
func (b *addressBook) onlyRemembers(addr string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return !slices.ContainsFunc(b.sources, func(s source) bool { return !s.failed && slices.Contains(s.found, addr) })
}

// certificateNames returns the host names that are acceptable in the TLS
// certificate of the server at addr, with the most likely name first. The host
// in addr itself is acceptable, and so is each configured name whose lookup
// returned addr. If no lookup returned addr, the client must have learned the
// address from a member, and every configured name is acceptable.
func (b *addressBook) certificateNames(addr string) (names []string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	learned := !slices.ContainsFunc(b.sources, func(s source) bool { return slices.Contains(s.found, addr) })
	for _, s := range b.sources {
		if host, _, err := net.SplitHostPort(s.name); err == nil && (learned || slices.Contains(s.found, addr)) {
			names = append(names, host)
		}
	}
	if host, _, err := net.SplitHostPort(addr); err == nil && b.byAddress {
		names = slices.Insert(names, 0, host)
	} else if err == nil {
		names = append(names, host)
	}
	return names
}

// connectTLS connects to a server whose certificate may have any of several
// names, although crypto/tls verifies only one name for each connection. It
// first calls connect with the most likely name. If the certificate turns out
// to be for another acceptable name, it connects again with that name. This
// way, all verification is still left to crypto/tls.
func (b *addressBook) connectTLS(addr string, connect func(name string) (net.Conn, error)) (net.Conn, error) {
	names := b.certificateNames(addr)
	if len(names) == 0 {
		return connect("")
	}
	nc, err := connect(names[0])
	wrong, ok := errors.AsType[x509.HostnameError](err)
	if !ok {
		return nc, err
	}
	for _, name := range names[1:] {
		if wrong.Certificate.VerifyHostname(name) == nil {
			host, _, _ := net.SplitHostPort(addr)
			b.mu.Lock()
			b.byAddress = name == host
			b.mu.Unlock()
			return connect(name)
		}
	}
	return nil, err
}
