// SPDX-License-Identifier: Apache-2.0

// Package apitest tests the recipes through their public API.
package apitest
