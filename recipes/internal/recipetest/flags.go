// SPDX-License-Identifier: Apache-2.0

package recipetest

import "flag"

// The flags are declared here, so that one command can pass them to all suites.
var (
	OnClients  = flag.Bool("recipes.clients", false, "give the tests sessions of processes that are not members")
	Full       = flag.Bool("recipes.full", false, "run the large tests at their full size")
	SoakRounds = flag.Int("soak.rounds", 60, "rounds of TestSoak, each of which sets the clocks ahead by two months")
)

// Size is how large a large test is: with -recipes.full, and without.
func Size(whole, ci int) int {
	if *Full {
		return whole
	}
	return ci
}
