// Compares a schema registry with Avro's Java library on generated pairs of schemas: which are valid,
// their canonical text, and whether each can read the other's data.
//
//     mvn -q -f pom.xml dependency:copy-dependencies -DoutputDirectory=LIBS
//     java -cp 'LIBS/*' AvroOracle.java URL [PAIRS] [SEED]
//
// It leaves two subjects for each pair behind, so use a scratch registry. The exit code is 0 only if
// every verdict agrees.

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import com.fasterxml.jackson.databind.node.TextNode;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Random;
import java.util.TreeMap;
import java.util.UUID;
import org.apache.avro.AvroRuntimeException;
import org.apache.avro.NameValidator;
import org.apache.avro.Schema;
import org.apache.avro.SchemaCompatibility;

public class AvroOracle {
    static final ObjectMapper JSON = new ObjectMapper();
    static final int DIFFERENCES_SHOWN = 10;

    final HttpClient http = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
    final Map<String, Integer> counts = new TreeMap<>();
    final String url;
    int differences;

    AvroOracle(String url) {
        this.url = url.replaceAll("/+$", "");
    }

    public static void main(String[] args) throws Exception {
        if (args.length < 1 || args.length > 3) {
            System.err.println("usage: AvroOracle URL [PAIRS] [SEED]");
            System.exit(2);
        }
        int pairs = args.length > 1 ? Integer.parseInt(args[1]) : 3000;
        Generator generator = new Generator(args.length > 2 ? Long.parseLong(args[2]) : 1);
        AvroOracle oracle = new AvroOracle(args[0]);
        String prefix = "avro-oracle-" + UUID.randomUUID() + "-";
        for (int pair = 0; pair < pairs; pair++) {
            JsonNode first = generator.schema();
            oracle.comparePair(prefix + pair, first.toString(), generator.changed(first).toString());
        }
        System.out.println(pairs + " pairs, " + oracle.counts + ", " + oracle.differences + " differences");
        // A generator that stops producing one of the four outcomes proves nothing about it.
        System.exit(oracle.differences == 0 && oracle.counts.size() == 4 ? 0 : 1);
    }

    void comparePair(String subject, String first, String second) throws Exception {
        Schema one = compareText(subject + "-a", first);
        Schema other = compareText(subject + "-b", second);
        if (one != null && other != null) {
            compareReading(subject + "-a", second, other, one);
            compareReading(subject + "-b", first, one, other);
        }
    }

    /** Registers the text. Returns its schema if both sides accept it. */
    Schema compareText(String subject, String text) throws Exception {
        Schema schema = parse(text);
        counts.merge(schema == null ? "invalid" : "valid", 1, Integer::sum);
        JsonNode response = post("/subjects/" + subject + "/versions", text);
        String expected = schema == null ? null : schema.toString();
        boolean agrees = Objects.equals(expected, response.path("schema").textValue())
                && (schema != null || response.path("error_code").asInt() == 42201);
        if (!agrees) {
            report("schema:   " + text, schema == null ? "invalid" : expected, response);
        }
        return agrees ? schema : null;
    }

    /** The subject holds the writer's schema, at the default level BACKWARD. */
    void compareReading(String subject, String readerText, Schema reader, Schema writer) throws Exception {
        boolean expected = canRead(reader, writer);
        counts.merge(expected ? "compatible" : "incompatible", 1, Integer::sum);
        JsonNode response = post("/compatibility/subjects/" + subject + "/versions/1?verbose=true", readerText);
        if (!response.path("is_compatible").equals(JSON.valueToTree(expected))) {
            report("reader:   " + reader + "\nwriter:   " + writer, expected, response);
        }
    }

    /** Confluent's server parses a new schema with these settings. */
    static Schema parse(String text) {
        try {
            return new Schema.Parser(NameValidator.STRICT_VALIDATOR).setValidateDefaults(true).parse(text);
        } catch (RuntimeException refusal) {
            return null;
        }
    }

    static boolean canRead(Schema reader, Schema writer) {
        try {
            return SchemaCompatibility.checkReaderWriterCompatibility(reader, writer).getType()
                    == SchemaCompatibility.SchemaCompatibilityType.COMPATIBLE;
        } catch (AvroRuntimeException ambiguousAlias) {
            return false;
        }
    }

    JsonNode post(String path, String schema) throws Exception {
        String body = JSON.createObjectNode().put("schema", schema).toString();
        HttpRequest request = HttpRequest.newBuilder(URI.create(url + path))
                .header("Content-Type", "application/vnd.schemaregistry.v1+json")
                .timeout(Duration.ofSeconds(60))
                .POST(HttpRequest.BodyPublishers.ofString(body))
                .build();
        return JSON.readTree(http.send(request, HttpResponse.BodyHandlers.ofString()).body());
    }

    void report(String input, Object expected, JsonNode response) {
        if (++differences <= DIFFERENCES_SHOWN) {
            System.out.println(input + "\nJava:     " + expected + "\nregistry: " + response + "\n");
        }
    }
}

/** Makes schemas, most of them valid, and changes to them. Its JSON has ' in place of ". */
class Generator {
    static final String[] PRIMITIVES = {"null", "boolean", "int", "long", "float", "double", "bytes", "string"};
    static final String[] NAMES = {"A", "B", "C", "D", "E", "F", "G", "H", "I", "J", "K", "L", "n.A", "m.B", "n.m.C", "n.map"};
    static final String[] NAMESPACES = {"n", "m", "n.m", ""};
    static final String[] FIELDS = {"a", "b", "c", "d", "e", "f"};
    static final String[] VALUES = {
        "null", "true", "0", "-7", "2147483648", "9223372036854775807", "1.5", "1e7", "0.00012", "-0.0",
        "''", "'X'", "'NaN'", "'2.50'", "'\\u001f\\u00ff\\t/\\ud83d\\ude00'", "[]", "[1]", "['X',null]", "{}", "{'b':1,'a':2}",
    };
    static final String[] ANNOTATED = {
        "{'type':'int'}", "{'logicalType':'date','type':'int'}", "{'type':'long','logicalType':'timestamp-millis'}",
        "{'type':'bytes','scale':2,'precision':9,'logicalType':'decimal'}", "{'type':'string','logicalType':'date'}",
        "{'type':'bytes','logicalType':'decimal','precision':1,'scale':4}", "{'type':'string','name':'dropped','doc':'d'}",
    };
    static final String[] KEYS = {"type", "name", "namespace", "fields", "symbols", "size", "items", "aliases", "doc", "order", "default"};
    static final String[] BAD_NAMES = {"a-b", "1a", "", "a..b", "a.", "\u00e9", "int", "x-y.A", ".A"};

    final Random random;
    /** The names that the current schema has declared, as they were written. */
    final List<String> declared = new ArrayList<>();

    Generator(long seed) {
        random = new Random(seed);
    }

    JsonNode schema() {
        declared.clear();
        return chance(80) ? record(0) : type(0);
    }

    JsonNode type(int depth) {
        return switch (random.nextInt(depth < 3 ? 14 : 8)) {
            case 0, 1, 2, 3 -> TextNode.valueOf(pick(PRIMITIVES));
            case 4 -> json(pick(ANNOTATED));
            case 5 -> reference();
            case 6 -> enumeration();
            case 7 -> shuffled(named("fixed").put("size", random.nextInt(3)));
            case 8 -> shuffled(object("array").set("items", type(depth + 1)));
            case 9 -> shuffled(object("map").set("values", type(depth + 1)));
            case 10, 11 -> union(depth);
            default -> record(depth);
        };
    }

    JsonNode reference() {
        if (declared.isEmpty()) {
            return TextNode.valueOf("long");
        }
        String name = chance(90) ? declared.get(random.nextInt(declared.size())) : pick(NAMES);
        return chance(80) ? TextNode.valueOf(name) : object(name);
    }

    JsonNode union(int depth) {
        ArrayNode branches = AvroOracle.JSON.createArrayNode();
        for (int left = random.nextInt(4); left > 0; left--) {
            JsonNode branch = type(depth + 1);
            if (!branch.isArray() || chance(5)) {
                branches.add(branch);
            }
        }
        return chance(50) ? branches.insert(chance(70) ? 0 : branches.size(), "null") : branches;
    }

    JsonNode enumeration() {
        ObjectNode type = named("enum");
        ArrayNode symbols = type.putArray("symbols").add("X");
        List.of("Y", "Z").stream().filter(symbol -> chance(50)).forEach(symbols::add);
        return shuffled(chance(25) ? type.put("default", chance(90) ? "X" : "Z") : type);
    }

    JsonNode record(int depth) {
        ObjectNode type = named(chance(97) ? "record" : "error");
        ArrayNode fields = type.putArray("fields");
        for (String name : FIELDS) {
            if (chance(depth == 0 ? 50 : 25)) {
                fields.add(field(name, depth));
            }
        }
        return shuffled(type);
    }

    JsonNode field(String name, int depth) {
        ObjectNode field = AvroOracle.JSON.createObjectNode().put("name", name).set("type", type(depth + 1));
        if (chance(40)) {
            addDefault(field);
        }
        if (chance(8)) {
            field.putArray("aliases").add(pick(FIELDS)).add("old");
        }
        if (chance(8)) {
            field.put("order", pick("ascending", "descending", "IGNORE"));
        }
        return shuffled(field);
    }

    /** Tries values until Java accepts one, but now and then keeps a value that it refuses. */
    void addDefault(ObjectNode field) {
        ObjectNode alone = object("record").put("name", "Alone");
        alone.putArray("fields").add(field);
        if (AvroOracle.parse(alone.toString()) == null) {
            // The type needs its surroundings. Java checks a default before it knows a type that
            // is defined later, and so refuses some valid ones; null is never among those.
            if (field.get("type").isArray()) {
                field.putNull("default");
            }
            return;
        }
        for (int attempt = 0; attempt < 20; attempt++) {
            field.set("default", json(pick(VALUES)));
            if (chance(1) || AvroOracle.parse(alone.toString()) != null) {
                return;
            }
        }
        field.remove("default");
    }

    ObjectNode named(String keyword) {
        String name = pick(NAMES);
        while (declared.contains(name) && chance(90)) {
            name = pick(NAMES);
        }
        declared.add(name);
        ObjectNode type = object(keyword).put("name", name);
        if (chance(20)) {
            type.put("namespace", pick(NAMESPACES));
        }
        if (chance(15)) {
            type.putArray("aliases").add(pick(NAMES)).add(pick(NAMES));
        }
        return type;
    }

    /** Sometimes adds a doc and properties, and puts the keys in any order. */
    ObjectNode shuffled(ObjectNode object) {
        for (String key : List.of("doc", "z", "connect.name")) {
            if (chance(10)) {
                object.set(key, json(pick(VALUES)));
            }
        }
        List<Map.Entry<String, JsonNode>> members = new ArrayList<>(object.properties());
        Collections.shuffle(members, random);
        ObjectNode result = AvroOracle.JSON.createObjectNode();
        members.forEach(member -> result.set(member.getKey(), member.getValue()));
        return result;
    }

    JsonNode changed(JsonNode schema) {
        JsonNode copy = schema.deepCopy();
        for (int left = 1 + random.nextInt(3); left > 0; left--) {
            List<JsonNode> owners = copy.findParents("type");
            for (int index = 0; index < owners.size(); index++) {
                // findParents does not descend into the value of the key that it found.
                owners.addAll(owners.get(index).path("type").findParents("type"));
            }
            if (owners.isEmpty()) {
                return type(1);
            }
            change((ObjectNode) owners.get(random.nextInt(owners.size())));
        }
        return copy;
    }

    /** The owner is a field or a type. */
    void change(ObjectNode owner) {
        String keyword = owner.path("type").asText();
        if (chance(8)) {
            damage(owner);
        } else if (chance(25) && owner.has("name")) {
            JsonNode old = owner.get("name");
            owner.put("name", old.asText().matches("[a-f]") ? pick(FIELDS) : pick(NAMES));
            if (chance(60)) {
                owner.putArray("aliases").add(old);
            }
        } else if (owner.get("fields") instanceof ArrayNode fields) {
            removeOrAdd(fields, field(pick("g", "h", "i", "old"), 1));
        } else if (owner.get("symbols") instanceof ArrayNode symbols) {
            removeOrAdd(symbols, TextNode.valueOf(pick("V", "W")));
        } else if (keyword.equals("fixed")) {
            owner.put("size", random.nextInt(3));
        } else if (keyword.equals("array") || keyword.equals("map")) {
            changeType(owner, keyword.equals("map") ? "values" : "items");
        } else if (owner.has("name")) {
            owner.remove("default");
            changeType(owner, "type");
        } else {
            owner.put("type", pick(PRIMITIVES));
        }
    }

    void changeType(ObjectNode owner, String key) {
        JsonNode old = owner.get(key);
        if (old instanceof ArrayNode branches && chance(80)) {
            removeOrAdd(branches, type(3));
        } else if (chance(40)) {
            owner.putArray(key).add(pick(PRIMITIVES)).add(old);
        } else {
            owner.set(key, type(2));
        }
    }

    void removeOrAdd(ArrayNode items, JsonNode added) {
        if (!items.isEmpty() && chance(50)) {
            items.remove(random.nextInt(items.size()));
        } else {
            items.insert(random.nextInt(items.size() + 1), added);
        }
    }

    void damage(ObjectNode owner) {
        switch (random.nextInt(3)) {
            case 0 -> owner.remove(pick(KEYS));
            case 1 -> owner.set(pick(KEYS), json(pick(VALUES)));
            default -> owner.put(pick("name", "namespace"), pick(BAD_NAMES));
        }
    }

    static ObjectNode object(String type) {
        return AvroOracle.JSON.createObjectNode().put("type", type);
    }

    static JsonNode json(String text) {
        try {
            return AvroOracle.JSON.readTree(text.replace('\'', '"'));
        } catch (IOException cause) {
            throw new UncheckedIOException(cause);
        }
    }

    boolean chance(int percent) {
        return random.nextInt(100) < percent;
    }

    String pick(String... choices) {
        return choices[random.nextInt(choices.length)];
    }
}
