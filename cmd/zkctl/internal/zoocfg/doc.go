// SPDX-License-Identifier: Apache-2.0

// Package zoocfg reads the configuration of an Apache ZooKeeper server:
// zoo.cfg, its dynamic configuration file, and myid.
//
// It knows their syntax, and leaves it to the caller what to do about each
// setting. Errors name the file and the line, and have the exit code Usage.
package zoocfg
