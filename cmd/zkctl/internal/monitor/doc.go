// SPDX-License-Identifier: Apache-2.0

// Package monitor sends four-letter words to servers and parses the responses.
// It opens no session, so it also reaches servers without a quorum.
package monitor
