// SPDX-License-Identifier: Apache-2.0

// Package subject spells the subject of a certificate as the identities of the
// scheme x509, and recognises the spellings of one subject.
package subject
