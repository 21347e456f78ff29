// SPDX-License-Identifier: Apache-2.0

package certs

import (
	"crypto/tls"

	"github.com/zk/zk/cmd/zkctl/internal/textfile"
)

// Files holds the paths of the PEM files with the trusted CAs, a certificate
// and that certificate's private key.
type Files struct{ CA, Cert, Key string }

// ClientConfig reads the files and returns a TLS configuration for a client. It
// returns nil if all paths are empty.
func (f Files) ClientConfig() (*tls.Config, error) {
	if f == (Files{}) {
		return nil, nil
	}
	cfg := &tls.Config{}
	if f.CA != "" {
		file, err := textfile.Read(f.CA)
		if err != nil {
			return nil, err
		}
		list, err := parseCertificates(file)
		if err != nil {
			return nil, err
		}
		cfg.RootCAs = NewPool(list)
	}
	if f.Cert != "" {
		files, err := certFiles{cert: textfile.File{Name: f.Cert}, key: textfile.File{Name: f.Key}}.read()
		if err != nil {
			return nil, err
		}
		mine, err := parseKeyPair(files.cert, files.key)
		if err != nil {
			return nil, err
		}
		cfg.Certificates = []tls.Certificate{mine}
	}
	return cfg, nil
}
