// SPDX-License-Identifier: Apache-2.0

//go:build console

package main

import (
	"context"
	"log/slog"
	"net/http"

	"github.com/zk/zk/admin"
	"github.com/zk/zk/wire"
)

func init() {
	parts = append(parts, func(context.Context, *slog.Logger) error {
		http.Handle("/zk/", &admin.Handler{Member: member, ZooKeeper: &wire.Server{Member: member}})
		return nil
	})
}
