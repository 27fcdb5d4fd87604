package example;

import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;
import java.util.Scanner;
import org.springframework.boot.SpringApplication;
import org.springframework.context.ConfigurableApplicationContext;

/** Starts one application for each line of arguments, or stops all at an empty line. Sharing a JVM saves minutes. */
public final class Launcher {
  private Launcher() {}

  public static void main(String[] arguments) {
    var replies = System.out;
    System.setOut(System.err);
    List<ConfigurableApplicationContext> running = new ArrayList<>();
    var lines = new Scanner(System.in, StandardCharsets.UTF_8);
    try {
      while (lines.hasNextLine()) {
        String line = lines.nextLine();
        if (line.isEmpty()) {
          running.forEach(ConfigurableApplicationContext::close);
          running.clear();
        } else {
          Class<?> site = line.contains("web-application-type=reactive") ? ReactiveSite.class : ServletSite.class;
          running.add(SpringApplication.run(new Class<?>[] {Common.class, site}, line.split(" ")));
        }
        replies.println("done");
      }
    } finally {
      replies.close();
    }
  }
}
