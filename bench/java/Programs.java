// SPDX-License-Identifier: Apache-2.0

import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Supplier;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.recipes.atomic.AtomicValue;
import org.apache.curator.framework.recipes.atomic.DistributedAtomicLong;
import org.apache.curator.framework.recipes.cache.CuratorCache;
import org.apache.curator.framework.recipes.cache.CuratorCacheListener;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.leader.LeaderLatchListener;
import org.apache.curator.framework.recipes.leader.LeaderSelector;
import org.apache.curator.framework.recipes.leader.LeaderSelectorListenerAdapter;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.framework.recipes.queue.DistributedQueue;
import org.apache.curator.framework.recipes.queue.ErrorMode;
import org.apache.curator.framework.recipes.queue.QueueBuilder;
import org.apache.curator.framework.recipes.queue.QueueConsumer;
import org.apache.curator.framework.recipes.queue.QueueSerializer;
import org.apache.curator.framework.state.ConnectionState;
import org.apache.curator.retry.ExponentialBackoffRetry;
import org.apache.curator.x.discovery.ServiceDiscovery;
import org.apache.curator.x.discovery.ServiceDiscoveryBuilder;
import org.apache.curator.x.discovery.ServiceInstance;

/** The six programs with Curator. At SIGTERM the thread that called is interrupted. */
final class Programs {
    /** What a program does with a text: a job, or a state to save. */
    interface Work {
        void accept(String text) throws Exception;
    }

    /** What a leader does; it saves its state by the argument. */
    interface Leading {
        void lead(Work save) throws Exception;
    }

    static final class Settings {
        public int workers = 4;
    }

    static int reports;

    static void report() {
        reports++;
    }

    /** What docs/zookeeper/from-curator.md shows of Curator. */
    static void lockOnPage(CuratorFramework client) throws Exception {
        InterProcessMutex lock = new InterProcessMutex(client, "/locks/report");
        if (lock.acquire(10, TimeUnit.SECONDS)) {
            try {
                report();
            } finally {
                lock.release();
            }
        }
    }

    // == a job on one instance

    static void oneInstance(CuratorFramework client, Work job) throws Exception {
        CompletableFuture<Void> done = new CompletableFuture<>();
        LeaderSelector selector = new LeaderSelector(client, "/app/report", new LeaderSelectorListenerAdapter() {
            @Override
            public void takeLeadership(CuratorFramework client) throws Exception {
                try {
                    job.accept("");
                    done.complete(null);
                } catch (InterruptedException e) {
                    throw e; // the connection was lost: it stands in line again
                } catch (Exception e) {
                    done.completeExceptionally(e);
                }
            }
        });
        selector.autoRequeue();
        selector.start();
        try {
            done.get();
        } finally {
            selector.close();
        }
    }

    // == live configuration

    static Supplier<Settings> configuration(CuratorFramework client) throws Exception {
        ObjectMapper json = new ObjectMapper();
        AtomicReference<Settings> now = new AtomicReference<>(new Settings());
        CountDownLatch read = new CountDownLatch(1);
        CuratorCache cache = CuratorCache.build(client, "/app/settings", CuratorCache.Options.SINGLE_NODE_CACHE);
        cache.listenable().addListener(CuratorCacheListener.builder()
            .forCreatesAndChanges((before, node) -> {
                try {
                    now.set(json.readValue(node.getData(), Settings.class));
                } catch (IOException e) {
                    System.err.println(node.getPath() + " is not taken: " + e);
                }
            })
            .forDeletes(node -> now.set(new Settings()))
            .forInitialized(read::countDown)
            .build());
        cache.start();
        read.await();
        return now::get;
    }

    // == a crash-safe queue

    static void worker(CuratorFramework client, Work work) throws Exception {
        QueueConsumer<String> consumer = new QueueConsumer<>() {
            @Override
            public void consumeMessage(String job) throws Exception {
                work.accept(job);
            }

            @Override
            public void stateChanged(CuratorFramework client, ConnectionState state) {
            }
        };
        QueueSerializer<String> text = new QueueSerializer<>() {
            @Override
            public byte[] serialize(String job) {
                return job.getBytes(StandardCharsets.UTF_8);
            }

            @Override
            public String deserialize(byte[] job) {
                return new String(job, StandardCharsets.UTF_8);
            }
        };
        try (DistributedQueue<String> queue = QueueBuilder.builder(client, consumer, text, "/app/jobs").lockPath("/app/claims").buildQueue()) {
            queue.setErrorMode(ErrorMode.REQUEUE);
            queue.start();
            new CountDownLatch(1).await();
        }
    }

    // == discovery

    static void offer(CuratorFramework client, String host, int port) throws Exception {
        ServiceInstance<Void> here = ServiceInstance.<Void>builder().name("web").address(host).port(port).build();
        try (ServiceDiscovery<Void> services = services(client).thisInstance(here).build()) {
            services.start();
            new CountDownLatch(1).await();
        }
    }

    static List<String> find(CuratorFramework client) throws Exception {
        List<String> addrs = new ArrayList<>();
        try (ServiceDiscovery<Void> services = services(client).build()) {
            services.start();
            for (ServiceInstance<Void> in : services.queryForInstances("web")) {
                addrs.add(in.getAddress() + ":" + in.getPort());
            }
        }
        return addrs;
    }

    static ServiceDiscoveryBuilder<Void> services(CuratorFramework client) {
        return ServiceDiscoveryBuilder.builder(Void.class).client(client).basePath("/services");
    }

    // == a rate limiter

    static void limit(CuratorFramework client) throws Exception {
        DistributedAtomicLong given = new DistributedAtomicLong(client, "/app/calls", new ExponentialBackoffRetry(10, 10));
        given.initialize(0L);
        while (true) {
            AtomicValue<Long> last = given.get();
            if (!last.succeeded()) {
                continue;
            }
            long now = System.currentTimeMillis();
            long next = Math.max(now, last.postValue()) + 100;
            if (given.compareAndSet(last.postValue(), next).succeeded()) {
                Thread.sleep(Math.max(next - 1000 - now, 0));
                return;
            }
        }
    }

    // == a leader with fencing

    static void leader(CuratorFramework client, String addr, Leading leading) throws Exception {
        ExecutorService runner = Executors.newSingleThreadExecutor();
        try {
            while (true) {
                try (LeaderLatch latch = new LeaderLatch(client, "/app/leader", addr)) {
                    CompletableFuture<Void> over = new CompletableFuture<>();
                    latch.addListener(new LeaderLatchListener() {
                        @Override
                        public void isLeader() {
                        }

                        @Override
                        public void notLeader() {
                            over.complete(null);
                        }
                    });
                    latch.start();
                    latch.await();
                    String mine = latch.getOurPath();
                    Future<?> term = runner.submit(() -> {
                        try {
                            leading.lead(state -> client.transaction().forOperations(
                                client.transactionOp().check().forPath(mine),
                                client.transactionOp().setData().forPath("/app/state", state.getBytes(StandardCharsets.UTF_8))));
                            over.complete(null);
                        } catch (Exception e) {
                            over.completeExceptionally(e);
                        }
                    });
                    try {
                        over.get();
                    } finally {
                        term.cancel(true);
                    }
                }
            }
        } finally {
            runner.shutdownNow();
        }
    }

    // == end

    interface Program {
        void run() throws Exception;
    }

    static ExecutorService threads = Executors.newCachedThreadPool();

    /** Runs a program until it is stopped as by SIGTERM. */
    static Future<?> start(Program program) {
        return threads.submit(() -> {
            program.run();
            return null;
        });
    }

    interface Condition {
        boolean holds() throws Exception;
    }

    static void eventually(String what, Condition is) throws Exception {
        for (int i = 0; i < 3000; i++) {
            if (is.holds()) {
                return;
            }
            Thread.sleep(10);
        }
        throw new AssertionError(what);
    }

    public static void main(String[] args) throws Exception {
        CuratorFramework client = Recipes.connect(args[0]);
        client.createContainers("/app");
        lockOnPage(client);
        if (reports != 1) {
            throw new AssertionError("no report");
        }

        CountDownLatch first = new CountDownLatch(1);
        CountDownLatch second = new CountDownLatch(1);
        Future<?> one = start(() -> oneInstance(client, none -> {
            first.countDown();
            new CountDownLatch(1).await();
        }));
        first.await();
        Future<?> other = start(() -> oneInstance(client, none -> second.countDown()));
        one.cancel(true);
        second.await();
        other.get();

        Supplier<Settings> settings = configuration(client);
        for (String data : new String[] {"{\"workers\":8}", "{"}) {
            client.create().orSetData().forPath("/app/settings", data.getBytes(StandardCharsets.UTF_8));
            eventually("settings", () -> settings.get().workers == 8);
        }

        List<String> worked = java.util.Collections.synchronizedList(new ArrayList<>());
        Future<?> worker = start(() -> worker(client, job -> {
            worked.add(job);
            if (worked.size() == 1) {
                throw new IOException("fails once");
            }
        }));
        eventually("jobs", () -> client.checkExists().forPath("/app/jobs") != null);
        client.create().withMode(org.apache.zookeeper.CreateMode.PERSISTENT_SEQUENTIAL).forPath("/app/jobs/queue-", item("a"));
        eventually("it is worked on again", () -> worked.size() == 2 && client.getChildren().forPath("/app/jobs").isEmpty());
        worker.cancel(true);

        Future<?> offer = start(() -> offer(client, "10.0.0.1", 80));
        eventually("offered", () -> find(client).equals(List.of("10.0.0.1:80")));
        offer.cancel(true);
        eventually("taken back", () -> find(client).isEmpty());

        long began = System.nanoTime();
        for (int i = 0; i < 13; i++) {
            limit(client);
        }
        if (System.nanoTime() - began < 200_000_000L) {
            throw new AssertionError("13 calls at once");
        }

        client.create().forPath("/app/state");
        Future<?> leader = start(() -> leader(client, "me", save -> {
            save.accept("led");
            new CountDownLatch(1).await();
        }));
        eventually("state", () -> new String(client.getData().forPath("/app/state"), StandardCharsets.UTF_8).equals("led"));
        leader.cancel(true);
        System.out.println("ok");
        System.exit(0);
    }

    /** One item as Curator's queues store it. */
    static byte[] item(String text) {
        byte[] data = text.getBytes(StandardCharsets.UTF_8);
        return java.nio.ByteBuffer.allocate(10 + data.length).putInt(0x00010001).put((byte) 1).putInt(data.length).put(data).put((byte) 2).array();
    }
}
