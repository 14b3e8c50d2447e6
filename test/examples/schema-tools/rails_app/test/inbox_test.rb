require "test_helper"

class InboxTest < ActiveSupport::TestCase
  self.use_transactional_tests = false

  def value(sql) = ActiveRecord::Base.connection.exec_query(sql).rows.dig(0, 0)

  teardown { ActiveRecord::Base.connection.execute("SELECT inbox.idem_reset()") }

  test "a worker has a database of its own" do
    assert_equal ENV["PARALLEL_WORKERS"] != "1", value("SELECT current_database()").match?(/test.\d$/)
  end

  test "a message is claimed once" do
    work = 0
    outcomes = ActiveRecord::Base.cache { Array.new(2) { Inbox.once("m", "inventory") { work += 1 } } }
    assert_equal [%w[claimed duplicate], 1], [outcomes, work]
  end

  test "a block may leave with next, but not with break" do
    assert_raises(LocalJumpError) { Inbox.once("m", "inventory") { break } }
    assert_equal %w[claimed duplicate], Array.new(2) { Inbox.once("m", "inventory") { next } }
  end

  test "a nested transaction that rolls back undoes its writes" do
    value("CREATE TEMP TABLE entry (side text)")
    Inbox.once("m", "inventory") do
      Inbox.once("n", "inventory") { value("INSERT INTO entry VALUES ('kept')") }
      ActiveRecord::Base.transaction do
        value("INSERT INTO entry VALUES ('undone')")
        raise ActiveRecord::Rollback
      end
    end
    assert_equal "kept", value("SELECT string_agg(side, ' ') FROM entry")
    assert_empty ActiveRecord::Base.connection.singleton_methods(false)
  end

  test "an unfinished claim cannot commit" do
    error = assert_raises(ActiveRecord::StatementInvalid) do
      ActiveRecord::Base.transaction { value("SELECT inbox.idem_claim('m', 'inventory')::text") }
    end
    assert_match(/idem_complete/, error.message)
  end

  test "a misspelled consumer is refused" do
    error = assert_raises(ActiveRecord::StatementInvalid) { Inbox.once("m", "inventroy") { flunk } }
    assert_match(/inventroy/, error.message)
  end
end

class TransactionalInboxTest < ActiveSupport::TestCase
  test "a failed message can be repeated inside the test's transaction" do
    assert_raises(KeyError) { Inbox.once("t", "inventory") { raise KeyError } }
    assert_equal %w[claimed duplicate], Array.new(2) { Inbox.once("t", "inventory") { next } }
  end
end
