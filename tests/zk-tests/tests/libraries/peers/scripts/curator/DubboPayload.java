package org.apache.dubbo.registry.zookeeper;

import java.util.Map;

/** Has the name and the JSON fields of Dubbo's payload. */
final class ZookeeperInstance {
    public String id;
    public String name;
    public Map<String, String> metadata;

    @Override
    public String toString() {
        return id + "," + name + "," + metadata;
    }
}
