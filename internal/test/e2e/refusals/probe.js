// SPDX-License-Identifier: Apache-2.0
// Prints the code of each step; see ../refusals_test.go.
'use strict';

const zookeeper = require('node-zookeeper-client');

let client;

function run(op, path, data, done) {
  const mode = op.endsWith('ephemeral') ? zookeeper.CreateMode.EPHEMERAL : zookeeper.CreateMode.PERSISTENT;
  switch (op) {
    case 'connect':
      client = zookeeper.createClient(path, { sessionTimeout: 30000 });
      client.once('connected', () => done());
      return client.connect();
    case 'create':
    case 'ephemeral':
      return client.create(path, data, mode, done);
    case 'multi-create':
    case 'multi-ephemeral':
      return client.transaction().check('/').create(path, data, mode).commit(done);
    case 'set':
      return client.setData(path, data, done);
    case 'watch':
      return client.getData(path, () => {}, done);
  }
}

(function next([op, path, size, ...rest]) {
  if (!op) process.exit(0);
  run(op, path, Buffer.alloc(Number(size)), (error) => {
    process.stdout.write(`${error ? error.getCode() : 0}\n`, () => next(rest));
  });
})(process.argv.slice(2));
