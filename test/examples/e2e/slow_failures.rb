# slow_failures.rb QUEUE: the Ruby example. Each try prints the time, skips a minute and fails.
require_relative '../../../examples/ruby/consumer'

SKIPPED = Struct.new(:seconds).new(0)

def now = Process.clock_gettime(Process::CLOCK_MONOTONIC) + SKIPPED.seconds

def handle(*)
  warn "a try begins at #{now} s"
  SKIPPED.seconds += 60
  raise 'no answer'
end

main
