import java.util.Scanner;
import java.util.concurrent.CompletableFuture;
import java.util.function.Predicate;

/** The loop of a driver in Java, whose main class is Driver. README.md has its commands. */
record Remote(Commands commands, Predicate<Exception> isLostClaim) {
    interface Commands {
        void run(String verb, String argument, Runnable block) throws Exception;
    }

    private static final Scanner INPUT = new Scanner(System.in);

    void serve() {
        while (INPUT.hasNext()) {
            String verb = INPUT.next(), argument = INPUT.nextLine().strip();
            if (verb.equals("return")) {
                return;
            } else if (verb.equals("fail")) {
                throw new IllegalArgumentException("the work fails");
            } else if (verb.equals("last")) {
                runLast(argument.split(" ", 2));
                return;
            }
            try {
                if (verb.equals("late")) {
                    CompletableFuture.runAsync(() -> runLast(new String[] {"sql", argument})).get();
                } else {
                    commands.run(verb, argument, () -> {
                        System.out.println("inside");
                        serve();
                    });
                }
                System.out.println("ok");
            } catch (Exception error) {
                error.printStackTrace();
                System.out.println(isLostClaim.test(error) ? "lost" : "error");
            }
        }
    }

    private void runLast(String[] command) {
        try {
            commands.run(command[0], command[1], null);
        } catch (Exception error) {
            throw new IllegalStateException(error);
        }
    }
}
