package org.springframework.cloud.zookeeper.discovery;

import java.util.Map;

/** Has the name and the JSON fields of Spring Cloud's payload. */
final class ZookeeperInstance {
    public String id;
    public String name;
    public Map<String, String> metadata;

    @Override
    public String toString() {
        return id + "," + name + "," + metadata;
    }
}
