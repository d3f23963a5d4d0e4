import java.io.*;
import java.nio.file.*;
import java.security.URIParameter;
import java.util.*;
import javax.security.auth.login.Configuration;

/** Prints the password that Java reads from each of the files 0, 1, 2 and so on, in hexadecimal. */
public class Read {
    public static void main(String[] arguments) {
        for (int number = 0; Files.exists(Path.of("" + number)); number++) {
            Path file = Path.of("" + number);
            try {
                String password = arguments[0].equals("jaas") ? fromJaas(file) : fromProperties(file);
                System.out.println(HexFormat.of().formatHex(password.getBytes("UTF-8")));
            } catch (Exception refused) {
                System.out.println("refused");
            }
        }
    }

    static String fromJaas(Path file) throws Exception {
        Configuration jaas = Configuration.getInstance("JavaLoginConfig", new URIParameter(file.toUri()));
        Map<String, ?> options = jaas.getAppConfigurationEntry("Client")[0].getOptions();
        return (String) options.get("password");
    }

    static String fromProperties(Path file) throws IOException {
        Properties properties = new Properties();
        properties.load(new ByteArrayInputStream(Files.readAllBytes(file)));
        return properties.getProperty("zookeeper.ssl.keyStore.password").trim();
    }
}
