import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.atomic.DistributedAtomicLong;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.framework.recipes.locks.InterProcessSemaphoreV2;
import org.apache.curator.framework.recipes.locks.Lease;
import org.apache.curator.framework.recipes.queue.QueueBuilder;
import org.apache.curator.framework.recipes.queue.QueueConsumer;
import org.apache.curator.framework.recipes.queue.QueueSerializer;
import org.apache.curator.framework.recipes.queue.SimpleDistributedQueue;
import org.apache.curator.framework.state.ConnectionState;
import org.apache.curator.retry.ExponentialBackoffRetry;
import org.apache.curator.retry.RetryOneTime;

/**
 * Workers that compete for one of Curator's recipes. Contention ROW HOST:PORT PATH WORKERS prints
 * "ready" when they run, and answers each line of its input with the number of operations so far.
 */
final class Contention {
    private static final AtomicLong OPERATIONS = new AtomicLong();
    /** The time between two calls of the row "peak", among all workers. */
    private static final long CALL_INTERVAL_NANOS = 2_500_000;

    private Contention() {}

    public static void main(String[] args) throws Exception {
        String row = args[0];
        int workers = Integer.parseInt(args[3]);
        List<CuratorFramework> clients = new ArrayList<>();
        for (int i = 0; i < sessions(row, workers); i++) {
            CuratorFramework client = CuratorFrameworkFactory.newClient(args[1], new RetryOneTime(1000));
            client.start();
            clients.add(client);
        }
        for (CuratorFramework client : clients) {
            client.blockUntilConnected();
        }
        if (row.equals("jobs")) {
            consume(clients.get(0), args[2], workers);
        } else {
            long start = System.nanoTime();
            for (int i = 0; i < workers; i++) {
                // Each thread has its own recipe object, because a shared one wakes all its waiters.
                CuratorFramework client = clients.get(i % clients.size());
                Callable<Boolean> operation = row.equals("peak")
                    ? peak(client, args[2], start + i * CALL_INTERVAL_NANOS, workers * CALL_INTERVAL_NANOS)
                    : operation(row, client, args[2]);
                new Thread(() -> repeat(operation)).start();
            }
        }
        System.out.println("ready");
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        while (input.readLine() != null) {
            System.out.println(OPERATIONS.get());
        }
        Runtime.getRuntime().halt(0);
    }

    private static int sessions(String row, int workers) {
        switch (row) {
            case "number":
            case "jobs":
            case "tasks":
                return 1;
            case "peak":
                return 4;
            default:
                return workers;
        }
    }

    /** Returns a timed acquire that is due at the time first, and then once in each period. */
    private static Callable<Boolean> peak(CuratorFramework client, String path, long first, long period) {
        InterProcessSemaphoreV2 semaphore = new InterProcessSemaphoreV2(client, path, 50);
        AtomicLong due = new AtomicLong(first);
        return () -> {
            TimeUnit.NANOSECONDS.sleep(due.getAndAdd(period) - System.nanoTime());
            Lease lease = semaphore.acquire(250, TimeUnit.MILLISECONDS);
            if (lease == null) {
                return false;
            }
            Thread.sleep(20);
            lease.close();
            return true;
        };
    }

    /** Runs empty jobs from a DistributedQueue with a lock path, on a pool of threads. */
    private static void consume(CuratorFramework client, String path, int threads) throws Exception {
        QueueConsumer<byte[]> consumer = new QueueConsumer<>() {
            @Override
            public void consumeMessage(byte[] job) {
                OPERATIONS.incrementAndGet();
            }

            @Override
            public void stateChanged(CuratorFramework client, ConnectionState state) {}
        };
        QueueSerializer<byte[]> serializer = new QueueSerializer<>() {
            @Override
            public byte[] serialize(byte[] job) {
                return job;
            }

            @Override
            public byte[] deserialize(byte[] data) {
                return data;
            }
        };
        QueueBuilder.builder(client, consumer, serializer, path)
            .lockPath(path + "-claims")
            .executor(Executors.newFixedThreadPool(threads))
            .buildQueue()
            .start();
    }

    /** Returns one operation of a worker, which tells whether it has succeeded. */
    private static Callable<Boolean> operation(String row, CuratorFramework client, String path) {
        switch (row) {
            case "lock-default":
            case "lock":
            case "tasks":
                InterProcessMutex lock = new InterProcessMutex(client, path);
                return () -> {
                    lock.acquire();
                    lock.release();
                    return true;
                };
            case "semaphore":
                InterProcessSemaphoreV2 semaphore = new InterProcessSemaphoreV2(client, path, 5);
                return () -> {
                    semaphore.acquire().close();
                    return true;
                };
            case "queue":
                SimpleDistributedQueue queue = new SimpleDistributedQueue(client, path);
                return () -> queue.take() != null;
            case "number":
                // The pauses of this project's default policy.
                DistributedAtomicLong number =
                    new DistributedAtomicLong(client, path, new ExponentialBackoffRetry(10, 29, 1000));
                return () -> number.increment().succeeded();
            default:
                throw new IllegalArgumentException("no row " + row);
        }
    }

    private static void repeat(Callable<Boolean> operation) {
        try {
            while (true) {
                if (operation.call()) {
                    OPERATIONS.incrementAndGet();
                }
            }
        } catch (Exception error) {
            System.err.println("an operation failed: " + error);
            Runtime.getRuntime().halt(1);
        }
    }
}
