package org.springframework.jdbc.core.simple;

import java.util.List;
import org.springframework.dao.support.DataAccessUtils;
import org.springframework.jdbc.core.JdbcTemplate;

/** Stands in for Spring 6.1's interface, because Debian has only Spring 4.3. */
public record JdbcClient(JdbcTemplate template, String statement, Object... arguments) {
    public JdbcClient sql(String text) {
        return new JdbcClient(template, text);
    }

    public JdbcClient params(Object... values) {
        return new JdbcClient(template, statement, values);
    }

    public int update() {
        return template.update(statement, arguments);
    }

    public <T> Rows<T> query(Class<T> type) {
        return new Rows<>(template.queryForList(statement, type, arguments));
    }

    public record Rows<T>(List<T> list) {
        public T single() {
            return DataAccessUtils.requiredSingleResult(list);
        }
    }
}
