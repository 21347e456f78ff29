// SPDX-License-Identifier: Apache-2.0

package httpport

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"strings"

	"github.com/zk/zk/transport"
)

// The values of the header Upgrade.
const (
	memberProtocol = "zk-member/1"
	clientProtocol = "zk-client/1"
)

// split returns the valid secrets, as transport.Secret describes them.
func split(secrets transport.Secret) (list []string) {
	for s := range strings.FieldsSeq(string(secrets)) {
		if bare, marked := strings.CutPrefix(s, "\ufeff"); marked {
			list = append(list, bare)
		}
		list = append(list, s)
	}
	return list
}

// tokens returns a token for each of the secrets. A token does not reveal its
// secret, and is good for one protocol only.
func tokens(secrets transport.Secret, protocol string) (list []string) {
	for _, secret := range split(secrets) {
		mac := hmac.New(sha256.New, []byte(secret))
		mac.Write([]byte(protocol))
		list = append(list, hex.EncodeToString(mac.Sum(nil)))
	}
	return list
}

// authorization returns the header that proves the secrets.
func authorization(secrets transport.Secret, protocol string) string {
	return "Bearer " + strings.Join(tokens(secrets, protocol), ".")
}

// authorizes reports whether the header proves one of the secrets. One is
// enough, so that a secret can be replaced without downtime.
func authorizes(header string, secrets transport.Secret, protocol string) bool {
	shown, ok := strings.CutPrefix(header, "Bearer ")
	if !ok {
		return false
	}
	for _, want := range tokens(secrets, protocol) {
		for token := range strings.SplitSeq(shown, ".") {
			if hmac.Equal([]byte(token), []byte(want)) {
				return true
			}
		}
	}
	return false
}
