// A Kafka Connect worker with an exactly-once source, which copies the lines of input.txt: FileSource NAME INSTANCE BOOTSTRAP
//
// It restarts a failed task, as an operator would. The events are described in
// crates/chronik-accept/src/chaos/transactions/program.rs.

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.util.HashMap;
import java.util.Map;
import org.apache.kafka.connect.cli.ConnectDistributed;

public class FileSource {
    private static final ObjectMapper JSON = new ObjectMapper();
    private static final HttpClient HTTP = HttpClient.newBuilder().proxy(HttpClient.Builder.NO_PROXY).build();

    public static void main(String[] args) throws Exception {
        String name = args[0];
        Map<String, String> worker = new HashMap<>(Map.of(
            "bootstrap.servers", args[2],
            "group.id", name,
            "exactly.once.source.support", "enabled",
            "listeners", "http://127.0.0.1:0",
            "plugin.discovery", "service_load",
            "key.converter", "org.apache.kafka.connect.storage.StringConverter",
            "value.converter", "org.apache.kafka.connect.storage.StringConverter",
            "scheduled.rebalance.max.delay.ms", "0",
            "offset.storage.partitions", "3"));
        for (String kind : new String[] {"config", "offset", "status"}) {
            worker.put(kind + ".storage.topic", name + "-" + kind);
        }
        URI connector = new ConnectDistributed().startConnect(worker).rest().serverUrl().resolve("/connectors/" + name + "/");
        String config = JSON.writeValueAsString(Map.of(
            "connector.class", "org.apache.kafka.connect.file.FileStreamSourceConnector",
            "exactly.once.support", "required",
            "transaction.boundary", "interval",
            "transaction.boundary.interval.ms", "500",
            "file", "input.txt",
            "topic", name));
        while (true) {
            HttpResponse<String> status = call("GET", connector.resolve("status"), "");
            if (status.statusCode() == 404) {
                System.err.println(call("PUT", connector.resolve("config"), config).body());
            }
            for (JsonNode trace : JSON.readTree(status.body()).findValues("trace")) {
                var causes = trace.asText().lines().filter(line -> !line.startsWith("\t"));
                System.out.println("error " + causes.reduce((outer, inner) -> inner).orElse(""));
                call("POST", connector.resolve("restart?includeTasks=true&onlyFailed=true"), "");
            }
            Thread.sleep(2000);
        }
    }

    private static HttpResponse<String> call(String method, URI uri, String body) throws Exception {
        var request = HttpRequest.newBuilder(uri).header("Content-Type", "application/json");
        request.method(method, HttpRequest.BodyPublishers.ofString(body));
        return HTTP.send(request.build(), HttpResponse.BodyHandlers.ofString());
    }
}
