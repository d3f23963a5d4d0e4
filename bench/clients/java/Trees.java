import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Semaphore;
import java.util.function.BiConsumer;
import java.util.function.Function;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import org.apache.zookeeper.AddWatchMode;
import org.apache.zookeeper.AsyncCallback;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.Op;
import org.apache.zookeeper.OpResult;
import org.apache.zookeeper.ZooDefs.Ids;
import org.apache.zookeeper.ZooKeeper;

/**
 * The workloads of {@link Client} on many nodes, written with plain calls as for `zookeeper-client`.
 * Callbacks run in one thread, and {@link #pipeline} waits for them.
 */
final class Trees {
    private static final String TREE = "/bench/tree";
    private static final int TREE_CHILDREN = 100;
    private static final int WINDOW = 1000;
    private static final int BATCH = 250;
    private static final byte[] DATA = new byte[100];

    private final ZooKeeper zk;
    private final int count;

    Trees(ZooKeeper zk, int count) {
        this.zk = zk;
        this.count = count;
    }

    /** Watches the tree, and reads it level by level into a map. */
    void cache() throws Exception {
        long cpu = Client.cpu();
        long began = System.nanoTime();
        zk.addWatch(TREE, event -> {}, AddWatchMode.PERSISTENT_RECURSIVE);
        Map<String, byte[]> nodes = new HashMap<>();
        List<String> level = new ArrayList<>(List.of(TREE));
        while (!level.isEmpty()) {
            List<String> parents = new ArrayList<>();
            pipeline(level, WINDOW, (node, done) -> zk.getData(node, false, (code, path, context, data, stat) -> {
                if (code == 0 && stat.getNumChildren() > 0) {
                    parents.add(path);
                }
                nodes.put(path, data);
                Client.finish(code, done);
            }, null));
            level.clear();
            pipeline(parents, WINDOW, (parent, done) -> zk.getChildren(parent, false, (code, path, context, names) -> {
                if (code == 0) {
                    names.forEach(name -> level.add(path + "/" + name));
                }
                Client.finish(code, done);
            }, null));
        }
        Client.tell("cache_ms", (System.nanoTime() - began) / 1e6);
        Client.tell("cache_cpu_us_per_node", (Client.cpu() - cpu) / 1e3 / nodes.size());
        Client.tell("nodes", nodes.values().stream().filter(data -> data.length == DATA.length).count());
    }

    /** Reads different nodes, single and combined. */
    void bundles() throws Exception {
        List<String> paths = treePaths();
        List<String> some = paths.subList(0, paths.size() / 2);
        combined(paths, Op::getData);

        double single = some.size() * 1e3 / pipeline(some, WINDOW, (node, done) ->
            zk.getData(node, false, (code, path, context, data, stat) -> Client.finish(code, done), null));
        double bundled = paths.size() * 1e3 / combined(paths, Op::getData);
        Client.tell("single_per_s", single);
        Client.tell("bundled_per_s", bundled);
        Client.tell("bundled_ratio", bundled / single);
    }

    /** Creates and deletes nodes, combined and one by one. */
    void bulk() throws Exception {
        zk.create("/bulk", DATA, Ids.OPEN_ACL_UNSAFE, CreateMode.PERSISTENT);
        List<String> paths = IntStream.range(0, count).mapToObj(number -> "/bulk/" + number).collect(Collectors.toList());
        Function<String, Op> create = path -> Op.create(path, DATA, Ids.OPEN_ACL_UNSAFE, CreateMode.PERSISTENT);
        Function<String, Op> delete = path -> Op.delete(path, -1);
        combined(paths, create);
        combined(paths, delete);

        Client.tell("create_ms", combined(paths, create));
        Client.tell("delete_ms", combined(paths, delete));
        Client.tell("create_each_ms", pipeline(paths, WINDOW, (node, done) -> {
            AsyncCallback.StringCallback created = (code, path, context, name) -> Client.finish(code, done);
            zk.create(node, DATA, Ids.OPEN_ACL_UNSAFE, CreateMode.PERSISTENT, created, null);
        }));
        Client.tell("delete_each_ms", pipeline(paths, WINDOW, (node, done) ->
            zk.delete(node, -1, (code, path, context) -> Client.finish(code, done), null)));
        zk.delete("/bulk", -1);
    }

    /** As `tree_paths` of the harness. */
    private List<String> treePaths() {
        List<String> paths = new ArrayList<>(List.of(TREE));
        for (int parent = 0; parent < count / (TREE_CHILDREN + 1); parent++) {
            paths.add(String.format("%s/%05d", TREE, parent));
            for (int child = 0; child < TREE_CHILDREN; child++) {
                paths.add(String.format("%s/%05d/%03d", TREE, parent, child));
            }
        }
        return paths;
    }

    /** Makes an operation for each path, a batch in each request. Returns the milliseconds. */
    private double combined(List<String> paths, Function<String, Op> operation) throws InterruptedException {
        List<List<String>> batches = new ArrayList<>();
        for (int from = 0; from < paths.size(); from += BATCH) {
            batches.add(paths.subList(from, Math.min(from + BATCH, paths.size())));
        }
        return pipeline(batches, WINDOW / BATCH, (batch, done) -> {
            List<Op> operations = batch.stream().map(operation).collect(Collectors.toList());
            zk.multi(operations, (code, path, context, results) -> Client.finish(firstError(code, results), done), null);
        });
    }

    private static int firstError(int code, List<OpResult> results) {
        if (code != 0) {
            return code;
        }
        for (OpResult result : results) {
            if (result instanceof OpResult.ErrorResult) {
                return ((OpResult.ErrorResult) result).getErr();
            }
        }
        return 0;
    }

    /** Makes a call for each item, at most `window` of them in flight. Returns the milliseconds. */
    private static <T> double pipeline(List<T> items, int window, BiConsumer<T, Runnable> call)
        throws InterruptedException {
        long began = System.nanoTime();
        Semaphore places = new Semaphore(window);
        for (T item : items) {
            places.acquire();
            call.accept(item, places::release);
        }
        places.acquire(window);
        return (System.nanoTime() - began) / 1e6;
    }
}
