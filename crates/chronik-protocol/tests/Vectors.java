import com.fasterxml.jackson.core.JsonParser;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.JsonNodeFactory;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.BufferedReader;
import java.io.File;
import java.io.InputStreamReader;
import java.io.OutputStream;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Base64;
import java.util.Collections;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.TreeMap;
import java.util.jar.JarFile;
import java.util.zip.GZIPInputStream;
import java.util.zip.GZIPOutputStream;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.protocol.ApiMessage;
import org.apache.kafka.common.protocol.ByteBufferAccessor;
import org.apache.kafka.common.protocol.MessageUtil;

/**
 * Updates the vectors to the Kafka release on the class path. A message keeps the vectors of a version if
 * that release reads and writes all of them unchanged; otherwise the version gets new ones.
 *
 * <p>Usage: {@code java -cp 'KAFKA_LIBS/*' Vectors.java data}
 */
public class Vectors {
    static final ObjectMapper JSON = new ObjectMapper().enable(JsonParser.Feature.ALLOW_COMMENTS);
    static final JsonNodeFactory NODES = JsonNodeFactory.instance;
    static final Map<String, JsonNode> SCHEMAS = new TreeMap<>();
    static final Map<String, String> CLASSES = new HashMap<>();
    static final Random RANDOM = new Random(1);

    public static void main(String[] args) throws Exception {
        for (String path : System.getProperty("java.class.path").split(File.pathSeparator)) {
            if (new File(path).getName().startsWith("kafka-")) scan(path);
        }
        for (String file : List.of("requests", "responses", "records")) {
            update(Path.of(args[0], file + ".jsonl.gz"), file);
        }
    }

    static void scan(String path) throws Exception {
        try (JarFile jar = new JarFile(path)) {
            for (var entry : Collections.list(jar.entries())) {
                String name = entry.getName();
                if (name.startsWith("common/message/") && name.endsWith(".json")) {
                    JsonNode schema = JSON.readTree(jar.getInputStream(entry));
                    SCHEMAS.put(schema.get("name").asText(), schema);
                } else if (name.endsWith("JsonConverter.class") && !name.contains("$")) {
                    String type = name.replace("JsonConverter.class", "").replace('/', '.');
                    CLASSES.put(type.substring(type.lastIndexOf('.') + 1), type);
                }
            }
        }
    }

    static void update(Path path, String file) throws Exception {
        Map<String, List<String>> old = new HashMap<>();
        try (var in = new BufferedReader(new InputStreamReader(
                new GZIPInputStream(Files.newInputStream(path)), StandardCharsets.UTF_8))) {
            for (String line : in.lines().toList()) {
                JsonNode vector = JSON.readTree(line);
                String name = vector.get("message").asText();
                old.computeIfAbsent(name + " " + vector.get("version"), key -> new ArrayList<>()).add(line);
                old.putIfAbsent(name, List.of());
            }
        }
        List<String> lines = new ArrayList<>();
        for (JsonNode schema : SCHEMAS.values()) {
            String name = schema.get("name").asText();
            if (!old.containsKey(name) && !file.equals(schema.get("type").asText() + "s")) continue;
            JsonNode request = SCHEMAS.getOrDefault(name.replaceAll("Response$", "Request"), schema);
            for (short version = 0; version < 100; version++) {
                if (!has(schema, "validVersions", version)) continue;
                boolean isLatest = !has(schema, "validVersions", version + 1);
                if (isLatest && request.path("latestVersionUnstable").asBoolean()) continue;
                List<String> kept = old.getOrDefault(name + " " + version, List.of());
                boolean holds = !kept.isEmpty();
                for (String line : kept) holds &= holds(name, version, JSON.readTree(line));
                if (!holds) System.out.println("new vectors of " + name + " v" + version);
                lines.addAll(holds ? kept : generate(schema, version));
            }
        }
        try (OutputStream out = new GZIPOutputStream(Files.newOutputStream(path))) {
            out.write((String.join("\n", lines) + "\n").getBytes(StandardCharsets.UTF_8));
        }
    }

    static boolean holds(String name, short version, JsonNode vector) throws Exception {
        ApiMessage message = empty(name);
        String hex = vector.get("hex").asText();
        if (vector.get("kind").asText().equals("default") && !hex(message, version).equals(hex)) return false;
        message.read(new ByteBufferAccessor(ByteBuffer.wrap(HexFormat.of().parseHex(hex))), version);
        // The converter does not write the opaque bytes of a records field.
        boolean hasRecords = SCHEMAS.get(name).toString().contains("\"type\":\"records\"");
        return hex(message, version).equals(hex) && (hasRecords || json(message, version).equals(vector.get("json")));
    }

    static List<String> generate(JsonNode schema, short version) throws Exception {
        String name = schema.get("name").asText();
        List<String> lines = new ArrayList<>();
        for (String kind : List.of("default", "null", "max")) {
            ApiMessage message = empty(name);
            if (!kind.equals("default")) {
                JsonNode values = struct(schema, schema, version, kind.equals("null"));
                message = (ApiMessage) converter(message).getMethod("read", JsonNode.class, short.class)
                        .invoke(null, values, version);
            }
            ObjectNode vector = NODES.objectNode().put("message", name).put("version", version).put("kind", kind);
            vector.set("json", json(message, version));
            lines.add(vector.put("hex", hex(message, version)).toString());
        }
        return lines;
    }

    static JsonNode struct(JsonNode schema, JsonNode struct, short version, boolean nulls) {
        ObjectNode values = NODES.objectNode();
        for (JsonNode field : struct.get("fields")) {
            if (!has(field, "versions", version)) continue;
            String name = field.get("name").asText();
            JsonNode value = nulls && has(field, "nullableVersions", version)
                    ? NODES.nullNode()
                    : value(schema, field, field.get("type").asText(), version, nulls);
            values.set(Character.toLowerCase(name.charAt(0)) + name.substring(1), value);
        }
        return values;
    }

    static JsonNode value(JsonNode schema, JsonNode field, String type, short version, boolean nulls) {
        if (type.startsWith("[]")) {
            ArrayNode array = NODES.arrayNode();
            for (int i = 0; i < 2; i++) array.add(value(schema, field, type.substring(2), version, nulls));
            return array;
        }
        return switch (type) {
            case "bool" -> NODES.booleanNode(RANDOM.nextBoolean());
            case "int8" -> NODES.numberNode((int) (byte) RANDOM.nextInt());
            case "int16" -> NODES.numberNode((int) (short) RANDOM.nextInt());
            case "uint16" -> NODES.numberNode(RANDOM.nextInt(65536));
            case "int32" -> NODES.numberNode(RANDOM.nextInt());
            case "int64" -> NODES.numberNode(RANDOM.nextLong());
            case "float64" -> NODES.numberNode(RANDOM.nextDouble());
            case "string" -> NODES.textNode("ß" + RANDOM.nextInt());
            case "uuid" -> NODES.textNode(new Uuid(RANDOM.nextLong(), RANDOM.nextLong()).toString());
            case "bytes", "records" -> NODES.textNode(
                    Base64.getEncoder().encodeToString(ByteBuffer.allocate(8).putLong(RANDOM.nextLong()).array()));
            default -> {
                JsonNode struct = field;
                for (JsonNode common : schema.path("commonStructs")) {
                    if (common.get("name").asText().equals(type)) struct = common;
                }
                yield struct(schema, struct, version, nulls);
            }
        };
    }

    static boolean has(JsonNode node, String key, int version) {
        String range = node.path(key).asText("none");
        if (range.equals("none")) return false;
        String[] ends = range.replace("+", "-32767").split("-");
        return Integer.parseInt(ends[0]) <= version && version <= Integer.parseInt(ends[ends.length - 1]);
    }

    static ApiMessage empty(String name) throws Exception {
        String type = CLASSES.getOrDefault(name + "Data", CLASSES.get(name));
        return (ApiMessage) Class.forName(type).getConstructor().newInstance();
    }

    static Class<?> converter(ApiMessage message) throws Exception {
        return Class.forName(message.getClass().getName() + "JsonConverter");
    }

    /** Parsed from its text, so that numbers compare by value. */
    static JsonNode json(ApiMessage message, short version) throws Exception {
        var write = converter(message).getMethod("write", message.getClass(), short.class, boolean.class);
        return JSON.readTree(write.invoke(null, message, version, true).toString());
    }

    static String hex(ApiMessage message, short version) {
        ByteBuffer bytes = MessageUtil.toByteBufferAccessor(message, version).buffer();
        return HexFormat.of().formatHex(bytes.array(), 0, bytes.limit());
    }
}
