// SPDX-License-Identifier: Apache-2.0

package recipes_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

// Every instance runs this, and one of them makes the report for each tick.
func ExampleCron() {
	ctx, stop := context.WithCancel(context.Background())
	m, err := zk.Open(ctx, zk.Config{}) // one member, in memory
	if err != nil {
		log.Fatal(err)
	}
	defer m.Close()
	report := recipes.NewCron(m, "/app/report", recipes.Every(50*time.Millisecond)) // or recipes.Daily(2, 30)
	err = report.Run(ctx, func(ctx context.Context, tick *recipes.Tick) error {
		fmt.Println("attempt", tick.Attempt)
		stop() // as SIGTERM does
		return nil
	})
	fmt.Println("stopped:", recipes.Ended(ctx, err))
	status, _ := report.Status(context.Background())
	fmt.Println(status.Schedule, "succeeded:", !status.Succeeded.IsZero())
	// Output:
	// attempt 1
	// stopped: true
	// every 50ms succeeded: true
}
