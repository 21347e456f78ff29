// SPDX-License-Identifier: Apache-2.0

package zkgocron_test

import (
	"context"
	"fmt"
	"log"

	"github.com/zk/zk"
	"github.com/zk/zk/integrations/zkgocron"
)

// Give each instance's elector to gocron.WithDistributedElector. Its scheduler
// then asks it before every run.
func Example() {
	ctx := context.Background()
	m, err := zk.Open(ctx, zk.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer m.Close()

	for instance := range 2 {
		elector, err := zkgocron.Start(ctx, m, "/app/scheduler")
		if err != nil {
			log.Fatal(err)
		}
		defer elector.Close()
		fmt.Println("instance", instance, "runs jobs:", elector.IsLeader(ctx) == nil)
	}
	// Output:
	// instance 0 runs jobs: true
	// instance 1 runs jobs: false
}
