import static org.junit.jupiter.api.Assertions.assertThrows;

import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.core.simple.JdbcClient;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.scheduling.annotation.ScheduledAnnotationBeanPostProcessor;
import org.springframework.transaction.support.TransactionTemplate;

/** Shop call|test|maintain: provides the beans that Spring Boot would. */
public class Shop {
    public static void main(String[] arguments) {
        var source = new DriverManagerDataSource(System.getenv("JDBC_URL"));
        var context = new AnnotationConfigApplicationContext();
        var beans = context.getBeanFactory();
        beans.registerSingleton("transaction", new TransactionTemplate(new DataSourceTransactionManager(source)));
        beans.registerSingleton("jdbc", new JdbcClient(new JdbcTemplate(source), null));
        context.register(Once.class, Inventory.class, InventoryTest.class);
        if (arguments[0].equals("maintain")) {
            context.register(ScheduledAnnotationBeanPostProcessor.class); // as @EnableScheduling does
        }
        context.refresh();
        if (arguments[0].equals("call")) {
            context.getBean(Inventory.class).reserve("order-1043", "Dune");
        } else if (arguments[0].equals("test")) {
            context.getBean(InventoryTest.class).aMessageTakesEffectOnce();
            for (String damaged : new String[] {"order-\ufffd", "order-\ud800"}) {
                assertThrows(IllegalArgumentException.class, () -> context.getBean(Inventory.class).reserve(damaged, "Dune"));
            }
            System.out.println("1 passed");
        }
    }
}
