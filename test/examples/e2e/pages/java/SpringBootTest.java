package org.springframework.boot.test.context;

/** Stands in for Spring Boot's annotation. Shop gives the test its beans. */
public @interface SpringBootTest {}
