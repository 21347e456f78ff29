// SPDX-License-Identifier: Apache-2.0

// Package server implements zkctl serve. It runs one member, or a whole
// ensemble for development, together with the ports for ZooKeeper clients and
// the web console.
//
// [Config] holds the flags. [Config.Check] adds the settings of a zoo.cfg, if
// there is one, and rejects invalid flags before any member or port is opened.
// [Config.Serve] then runs the members, and closes everything that it has
// opened before it returns.
package server
