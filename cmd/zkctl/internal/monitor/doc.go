// SPDX-License-Identifier: Apache-2.0

// Package monitor queries servers with ZooKeeper's four-letter words, which are
// short diagnostic commands such as srvr, and parses the responses. It opens no
// session, so it also works with servers that have no quorum.
package monitor
