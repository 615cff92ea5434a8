// Kafka's command-line tools in one virtual machine: to start one takes far longer than a call.
//
// Each line of standard input is {"main": CLASS, "args": [...], "stdin": TEXT}; the answer is a line
// {"exit": CODE, "out": TEXT, "err": TEXT}. Runs from its source: java -cp 'libs/*' Tools.java

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.BufferedReader;
import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.lang.reflect.InvocationTargetException;
import java.net.URL;
import java.net.URLClassLoader;
import java.util.ArrayList;
import java.util.List;
import org.apache.kafka.common.utils.internals.Exit;
import org.apache.kafka.tools.TopicCommand;

public class Tools {
    /** Ends a tool where it would end its virtual machine. */
    static class Left extends Error {
    }

    /** Loads the tools anew for each call: some count in static fields. */
    static class Fresh extends URLClassLoader {
        Fresh() throws Exception {
            super(new URL[] {TopicCommand.class.getProtectionDomain().getCodeSource().getLocation()});
        }

        @Override
        protected Class<?> loadClass(String name, boolean resolve) throws ClassNotFoundException {
            Class<?> known = findLoadedClass(name);
            boolean ours = known == null && name.startsWith("org.apache.kafka.tools.") && findResource(path(name)) != null;
            return known != null ? known : ours ? findClass(name) : super.loadClass(name, resolve);
        }

        private static String path(String name) {
            return name.replace('.', '/') + ".class";
        }
    }

    private static final ObjectMapper JSON = new ObjectMapper();
    private static final ByteArrayOutputStream out = new ByteArrayOutputStream();
    private static final ByteArrayOutputStream err = new ByteArrayOutputStream();
    private static final List<Runnable> hooks = new ArrayList<>();
    private static ObjectNode answer;

    public static void main(String[] args) throws Exception {
        BufferedReader lines = new BufferedReader(new InputStreamReader(System.in, "UTF-8"));
        PrintStream answers = System.out;
        System.setOut(new PrintStream(out, true, "UTF-8"));
        System.setErr(new PrintStream(err, true, "UTF-8"));
        Exit.setExitProcedure((code, message) -> leave(code));
        Exit.setHaltProcedure((code, message) -> leave(code));
        Exit.setShutdownHookAdder((name, hook) -> hooks.add(hook));
        for (String line = lines.readLine(); line != null; line = lines.readLine()) {
            run(JSON.readTree(line));
            answers.println(answer);
            answers.flush();
        }
        Runtime.getRuntime().halt(0);
    }

    private static void run(JsonNode call) throws Exception {
        out.reset();
        err.reset();
        hooks.clear();
        answer = null;
        System.setIn(new ByteArrayInputStream(call.get("stdin").asText().getBytes("UTF-8")));
        String[] args = JSON.convertValue(call.get("args"), String[].class);
        try (Fresh tools = new Fresh()) {
            tools.loadClass(call.get("main").asText()).getMethod("main", String[].class).invoke(null, (Object) args);
            end(0);
        } catch (InvocationTargetException failure) {
            if (answer == null) {
                System.err.print("Exception in thread \"main\" ");
                failure.getCause().printStackTrace();
                end(1);
            }
        }
    }

    private static void leave(int code) {
        end(code);
        throw new Left();
    }

    /** What the tool said until it left first: one that catches everything also catches this end, and goes on. */
    private static void end(int code) {
        if (answer == null) {
            answer = JSON.createObjectNode().put("exit", code);
            hooks.forEach(Runnable::run);
            answer.put("out", out.toString()).put("err", err.toString());
        }
    }
}
