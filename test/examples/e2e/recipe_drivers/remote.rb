# The loop of a driver in Ruby. README.md has its commands.
class Remote
  # Each command gets its argument, and a proc for a new block. yield_connection
  # gives an idle connection back to the pool, so that another thread can have it.
  def initialize(commands, lost_claim, cancel = nil)
    late = proc do |text|
      commands[:yield_connection]&.call
      Thread.new { commands.fetch(:sql).call(text) }.join
    end
    @commands = commands.merge(keep: proc {}, late:)
    @lost_claim = lost_claim
    @cancel = cancel
    $stdout.sync = true
  end

  def run
    $stdin.each_line(chomp: true) do |line|
      verb, argument = line.split(' ', 2)
      break if verb == 'return'
      raise 'the work fails' if verb == 'fail'
      raise @cancel if verb == 'cancel'

      return last(*argument.split(' ', 2)) if verb == 'last'

      puts answer(@commands.fetch(verb.to_sym), argument == 'rounded' ? 2.0**63 : argument)
    end
  end

  private

  def last(verb, argument)
    @commands.fetch(verb.to_sym).call(argument)
  end

  def answer(command, argument)
    warn "returned #{command.call(argument, proc { block })}"
    'ok'
  rescue StandardError => error
    warn error.full_message(highlight: false).gsub(/^\tfrom .*\n/, '')
    error.is_a?(@lost_claim) ? 'lost' : 'error'
  end

  def block
    puts 'inside'
    run
  end
end
