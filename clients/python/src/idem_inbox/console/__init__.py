"""The pages of "idem-inbox console". Nothing in this package is a public interface."""
