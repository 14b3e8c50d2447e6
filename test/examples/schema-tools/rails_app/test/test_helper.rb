ENV["RAILS_ENV"] ||= "test"
require_relative "../config/environment"
require "rails/test_help"

# The variable PARALLEL_WORKERS overrides this.
ActiveSupport::TestCase.parallelize(workers: 1)
