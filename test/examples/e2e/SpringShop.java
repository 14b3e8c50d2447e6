import java.util.Map;
import java.util.concurrent.CountDownLatch;
import javax.sql.DataSource;
import org.springframework.beans.factory.DisposableBean;
import org.springframework.context.SmartLifecycle;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.event.EventListener;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.transaction.PlatformTransactionManager;

/** An application whose work is in an event listener. It ends after one stored message and one delivery. */
public class SpringShop {
    static final DataSource SOURCE = new DriverManagerDataSource(System.getenv("JDBC_URL"));
    static final AnnotationConfigApplicationContext CONTEXT = new AnnotationConfigApplicationContext();
    static final CountDownLatch HANDLED = new CountDownLatch(2);

    record Invoiced(String title) {}

    public static class Billing {
        void invoice(byte[] body) {
            CONTEXT.publishEvent(new Invoiced(new String(body)));
            HANDLED.countDown();
        }
    }

    public static class Ledger {
        @EventListener
        public void enter(Invoiced event) {
            new JdbcTemplate(SOURCE).update("INSERT INTO reservation VALUES ('billing', 1, ?, 1)", event.title());
        }
    }

    public static class Manual {
        // test_spring.py inserts the manual's beans here.
    }

    /** Spring creates this after the inbox, and destroys it before. */
    public static class LaterBean implements DisposableBean {
        private final Inbox inbox;

        public LaterBean(Inbox inbox) throws InterruptedException {
            this.inbox = inbox;
            inbox.submit(new Inbox.Message("early", "Emma".getBytes(), Map.of()), null, false);
            // A chance to start too early. Spring's lock would hold up only the first event of a type.
            CONTEXT.publishEvent(new Invoiced("unheard"));
            Thread.sleep(3000);
        }

        @Override
        public void destroy() {
            System.out.println(inbox.isRunning() ? "still running" : "closed");
        }
    }

    public static void main(String[] arguments) throws InterruptedException {
        CONTEXT.getBeanFactory().registerSingleton("dataSource", SOURCE);
        CONTEXT.getBeanFactory().registerSingleton("manager", new DataSourceTransactionManager(SOURCE));
        CONTEXT.register(Billing.class, Ledger.class, Manual.class, LaterBean.class);
        CONTEXT.refresh();
        HANDLED.await();
        CONTEXT.close();
    }
}
