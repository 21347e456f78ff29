// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"crypto/tls"
)

// tlsFiles name PEM files.
type tlsFiles struct{ ca, cert, key string }

// clientConfig returns nil where no file is named.
func (f tlsFiles) clientConfig() (*tls.Config, error) {
	if f == (tlsFiles{}) {
		return nil, nil
	}
	cfg := &tls.Config{}
	if f.ca != "" {
		file, err := readText(f.ca)
		if err != nil {
			return nil, err
		}
		list, err := parseCertificates(file)
		if err != nil {
			return nil, err
		}
		cfg.RootCAs = newPool(list)
	}
	if f.cert != "" {
		files, err := certFiles{cert: textFile{name: f.cert}, key: textFile{name: f.key}}.read()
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
