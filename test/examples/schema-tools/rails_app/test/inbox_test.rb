require "test_helper"

class InboxTest < ActiveSupport::TestCase
  self.use_transactional_tests = false

  def value(sql) = ActiveRecord::Base.connection.select_value(sql)

  def claim(consumer, complete:)
    ActiveRecord::Base.transaction do
      value("SELECT inbox.idem_claim('m', '#{consumer}')::text").tap do |outcome|
        value("SELECT inbox.idem_complete()") if complete && outcome == "claimed"
      end
    end
  end

  teardown { ActiveRecord::Base.connection.execute("SELECT inbox.idem_reset()") }

  test "a worker has a database of its own" do
    assert_equal ENV["PARALLEL_WORKERS"] != "1", value("SELECT current_database()").match?(/test.\d$/)
  end

  test "a message is claimed once" do
    assert_equal %w[claimed duplicate], Array.new(2) { claim("inventory", complete: true) }
  end

  test "an unfinished claim cannot commit" do
    error = assert_raises(ActiveRecord::StatementInvalid) { claim("inventory", complete: false) }
    assert_match(/idem_complete/, error.message)
  end

  test "a misspelled consumer is refused" do
    error = assert_raises(ActiveRecord::StatementInvalid) { claim("inventroy", complete: true) }
    assert_match(/inventroy/, error.message)
  end
end
