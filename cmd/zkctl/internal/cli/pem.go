// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"encoding/pem"
	"os"
	"regexp"
	"strings"
	"unicode/utf16"
)

// textFile is a file that people write: certificates, keys, a secret. Two are equal if they say the same.
type textFile struct{ name, text string }

// readText reads a file as any editor saves it: with a byte-order mark, which is no part of the text, with the line ends of
// any system, and as UTF-16. Files that were joined have such marks in their midst.
func readText(name string) (textFile, error) {
	b, err := os.ReadFile(name)
	if err != nil {
		return textFile{}, usageError{err}
	}
	text, err := plainText(name, b)
	return textFile{name, text}, err
}

// plainText is what readText makes of a file's bytes.
func plainText(name string, b []byte) (string, error) {
	var order binary.ByteOrder
	switch {
	case bytes.HasPrefix(b, []byte{0xff, 0xfe}):
		order = binary.LittleEndian
	case bytes.HasPrefix(b, []byte{0xfe, 0xff}):
		order = binary.BigEndian
	}
	if order != nil && len(b)%2 == 0 && !bytes.Contains(b, []byte("-----")) { // else something else was joined to it
		units := make([]uint16, len(b)/2)
		for i := range units {
			units[i] = order.Uint16(b[2*i:])
		}
		b = []byte(string(utf16.Decode(units)))
	} else if order != nil || bytes.IndexByte(b, 0) >= 0 {
		return "", usagef("%s is binary, or of several encodings: it must be text, as certificates in PEM are", name)
	}
	return strings.NewReplacer("\ufeff", "", "\r\n", "\n", "\r", "\n").Replace(string(b)), nil
}

// pemBlock is a block with the line that it begins in.
type pemBlock struct {
	*pem.Block
	line int
}

// marker is the first or last line of a block, or was meant to be: word processors make long dashes, and copies lack some.
var marker = regexp.MustCompile(`^[-–—]+(BEGIN|END) [A-Z0-9 ]+[-–—]`)

// blocks returns all PEM blocks, and an error where there is one that cannot be read: package pem would pass over it.
func (f textFile) blocks() (list []pemBlock, err error) {
	begin := 0 // the line of the block that has not ended
	var open strings.Builder
	for i, line := range strings.Split(f.text, "\n") {
		// Files that were joined may lack a line's end between them.
		for part := range strings.SplitSeq(strings.Replace(line, "----------BEGIN ", "-----\n-----BEGIN ", 1), "\n") {
			part = strings.TrimSpace(part)
			found := marker.FindStringSubmatch(part)
			switch {
			case found == nil && begin == 0:
				continue
			case found != nil && found[1] == "BEGIN" && begin == 0:
				begin = i + 1
			case found != nil && found[1] == "BEGIN":
				return nil, usagef("%s: the PEM block of line %d has no end", f.name, begin)
			case begin == 0:
				return nil, usagef("%s: the PEM block that ends in line %d has no beginning", f.name, i+1)
			}
			open.WriteString(part + "\n")
			if found == nil || found[1] == "BEGIN" {
				continue
			}
			b, _ := pem.Decode([]byte(open.String()))
			if b == nil {
				return nil, usagef("%s: the PEM block of line %d is damaged", f.name, begin)
			}
			list = append(list, pemBlock{b, begin})
			begin = 0
			open.Reset()
		}
	}
	if begin != 0 {
		return nil, usagef("%s: the PEM block of line %d has no end", f.name, begin)
	}
	return list, nil
}

// certificates returns all certificates of a file, of which there is at least one. Keys and the like may stand beside them.
func (f textFile) certificates() (list []*x509.Certificate, err error) {
	blocks, err := f.blocks()
	if err != nil {
		return nil, err
	}
	for _, b := range blocks {
		switch {
		case b.Type == "CERTIFICATE":
			c, err := x509.ParseCertificate(b.Bytes)
			if err != nil {
				return nil, usagef("%s: the certificate of line %d: %w", f.name, b.line, err)
			}
			list = append(list, c)
		case !strings.HasSuffix(b.Type, "KEY") && !strings.HasSuffix(b.Type, "PARAMETERS") && !strings.HasSuffix(b.Type, "CRL"):
			return nil, usagef("%s: line %d begins a %s: it must be a CERTIFICATE", f.name, b.line, b.Type)
		}
	}
	if len(list) == 0 {
		return nil, usagef("%s has no certificate in PEM", f.name)
	}
	return list, nil
}

// key returns the first private key of a file.
func (f textFile) key() (*pem.Block, error) {
	blocks, err := f.blocks()
	if err != nil {
		return nil, err
	}
	for _, b := range blocks {
		switch {
		case !strings.HasSuffix(b.Type, "PRIVATE KEY"):
		case b.Type == "ENCRYPTED PRIVATE KEY" || b.Headers["DEK-Info"] != "":
			return nil, usagef("%s: the key of line %d is encrypted: openssl pkey decrypts it", f.name, b.line)
		default:
			return b.Block, nil
		}
	}
	return nil, usagef("%s has no private key in PEM", f.name)
}

// pair returns a certificate, with those between it and its authority, and its key.
func pair(cert, key textFile) (tls.Certificate, error) {
	list, err := cert.certificates()
	if err != nil {
		return tls.Certificate{}, err
	}
	private, err := key.key()
	if err != nil {
		return tls.Certificate{}, err
	}
	var chain bytes.Buffer
	for _, c := range list {
		pem.Encode(&chain, &pem.Block{Type: "CERTIFICATE", Bytes: c.Raw})
	}
	p, err := tls.X509KeyPair(chain.Bytes(), pem.EncodeToMemory(private))
	if err != nil {
		return p, usagef("%s with %s: %w", cert.name, key.name, err)
	}
	return p, nil
}

func poolOf(list []*x509.Certificate) *x509.CertPool {
	pool := x509.NewCertPool()
	for _, c := range list {
		pool.AddCert(c)
	}
	return pool
}
