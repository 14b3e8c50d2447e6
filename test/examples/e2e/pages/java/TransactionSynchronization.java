package org.springframework.transaction.support;

/** Takes the place of Spring 4.3's interface, whose methods have no defaults yet. */
public interface TransactionSynchronization {
    default void suspend() {}

    default void resume() {}

    default void flush() {}

    default void beforeCommit(boolean readOnly) {}

    default void beforeCompletion() {}

    default void afterCommit() {}

    default void afterCompletion(int status) {}
}
