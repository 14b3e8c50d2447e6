import java.io.IOException;
import java.util.Map;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.dao.DataAccessException;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.transaction.annotation.AnnotationTransactionAttributeSource;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.interceptor.TransactionInterceptor;
import org.springframework.transaction.support.TransactionSynchronizationAdapter;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/** SpringMistakes ID...: delivers these messages to a transactional bean, which makes the mistake that each names. */
public record SpringMistakes(JdbcTemplate jdbc) implements Inbox.Handler {
    @Override
    @Transactional
    public void handle(java.sql.Connection tx, Inbox.Message message) throws IOException {
        String mistake = message.id();
        jdbc.update("INSERT INTO reservation VALUES ('spring', 1, ?, 1)", mistake);
        if (mistake.equals("checked exception")) {
            throw new IOException("no answer");
        } else if (mistake.equals("rollback only")) {
            TransactionInterceptor.currentTransactionStatus().setRollbackOnly();
        }
        TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronizationAdapter() {
            @Override
            public void beforeCommit(boolean readOnly) {
                try {
                    jdbc.execute(mistake.equals("listener swallows") ? "SELECT FROM no_such_table" : "SELECT");
                } catch (DataAccessException swallowed) {
                    return;
                }
            }

            @Override
            public void afterCommit() {
                if (mistake.equals("fails after commit")) {
                    throw new IllegalStateException("too late");
                }
            }
        });
    }

    public static void main(String[] ids) {
        var source = new DriverManagerDataSource(System.getenv("JDBC_URL"));
        var manager = new DataSourceTransactionManager(source);
        var bean = new ProxyFactory(new SpringMistakes(new JdbcTemplate(source)));
        bean.addAdvice(new TransactionInterceptor(manager, new AnnotationTransactionAttributeSource()));
        try (var inbox = new Inbox(new SpringTransactions(manager, source), "spring",
                (Inbox.Handler) bean.getProxy(), new Inbox.Options())) {
            for (String id : ids) {
                inbox.submit(new Inbox.Message(id, null, Map.of()), null, false).toCompletableFuture().join();
            }
        }
    }
}
