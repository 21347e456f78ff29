// SPDX-License-Identifier: Apache-2.0

// Package server runs what zkctl serve describes: a member or a whole ensemble,
// its client ports and its console.
//
// Config.Check rejects bad flags before anything is opened. Config.Serve closes
// all that it has opened before it returns.
package server
