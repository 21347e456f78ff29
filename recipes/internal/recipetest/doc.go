// SPDX-License-Identifier: Apache-2.0

// Package recipetest has what the black-box tests of the recipes share: the
// ensembles that they run on, the faults that they stage, and their flags. The
// tests are in recipes/internal/apitest and recipes/internal/queue/apitest.
// Only tests may import this package.
//
// # Tests on clients
//
// The tests run a second time on the sessions of Go clients, whose connections
// keep breaking:
//
//	go test ./recipes/...apitest -recipes.clients
//
// For a test to work in both runs, give the recipe the result of [Session] or
// [Source] instead of a member, and stage faults with functions such as
// [IsolateMember]. The tables in clients.go list the tests that are skipped on
// clients, and those whose connections do not break, each with a reason.
package recipetest
