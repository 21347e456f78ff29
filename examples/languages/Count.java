// SPDX-License-Identifier: Apache-2.0
// Increments a shared counter 100 times, under a lock that the other programs use too. See main.go.
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.framework.recipes.locks.StandardLockInternalsDriver;
import org.apache.curator.retry.ExponentialBackoffRetry;

public class Count {
    public static void main(String[] args) throws Exception {
        String servers = System.getenv().getOrDefault("ZK_SERVERS", "127.0.0.1:2181");
        try (CuratorFramework client = CuratorFrameworkFactory.newClient(servers, new ExponentialBackoffRetry(100, 10))) {
            client.start();
            // By default, Curator sorts only the names of its own lock znodes correctly. Sorting by the
            // sequence number at the end of each name works for the znodes of all three programs.
            InterProcessMutex lock = new InterProcessMutex(client, "/count/lock", new StandardLockInternalsDriver() {
                @Override
                public String fixForSorting(String name, String lockName) {
                    return name.substring(name.length() - 10);
                }
            });
            for (int i = 0; i < 100; i++) {
                lock.acquire();
                try {
                    int number = Integer.parseInt(new String(client.getData().forPath("/count")));
                    client.setData().forPath("/count", Integer.toString(number + 1).getBytes());
                } finally {
                    lock.release();
                }
            }
        }
    }
}
