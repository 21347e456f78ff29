// SPDX-License-Identifier: Apache-2.0

package libtest

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/knadh/koanf/v2"

	"github.com/zk/zk"
	"github.com/zk/zk/integrations/zkgocron"
	"github.com/zk/zk/integrations/zkkoanf"
	"github.com/zk/zk/recipes"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func Example_gocron() {
	ctx := context.Background()
	m, err := zk.Open(ctx, zk.Config{})
	check(err)
	defer m.Close()

	elector, err := zkgocron.Start(ctx, m, "/app/scheduler")
	if err != nil {
		log.Fatal(err)
	}
	defer elector.Close()
	scheduler, err := gocron.NewScheduler(gocron.WithDistributedElector(elector))
	check(err)
	defer scheduler.Shutdown()

	ran := make(chan string)
	_, err = scheduler.NewJob(gocron.DurationJob(time.Hour), gocron.NewTask(func() { ran <- "report sent" }),
		gocron.WithStartAt(gocron.WithStartImmediately()))
	check(err)
	scheduler.Start()
	fmt.Println(<-ran)
	// Output: report sent
}

func Example_koanf() {
	ctx := context.Background()
	m, err := zk.Open(ctx, zk.Config{})
	check(err)
	defer m.Close()
	tree := recipes.NewTree(m, "/app/config")
	check(tree.Put(ctx, "/db/host", []byte("db1")))

	config, err := zkkoanf.Subtree(ctx, m, "/app/config")
	if err != nil {
		log.Fatal(err)
	}
	defer config.Close()
	k := koanf.New(".")
	err = k.Load(config, nil) // /app/config/db/host is k.String("db.host")
	check(err)
	fmt.Println(k.String("db.host"))

	hosts := make(chan string)
	apply := func(k *koanf.Koanf) { hosts <- k.String("db.host") }
	err = config.Watch(func(_ any, err error) {
		k := koanf.New(".") // a new one, so that deleted keys go
		if err = errors.Join(err, k.Load(config, nil)); err != nil {
			log.Print(err)
			return
		}
		apply(k)
	})
	check(err)
	check(tree.Put(ctx, "/db/host", []byte("db2")))
	fmt.Println(<-hosts)
	// Output:
	// db1
	// db2
}
