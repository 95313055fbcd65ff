# Sidekiq's part in `job_faults.py`: run with `produce`, it queues JOBS numbers; loaded by a worker, it does them.
require "sidekiq"

Redis.silence_deprecations = true
Sidekiq.redis = {url: "redis://127.0.0.1:#{ENV["PORT"]}", size: ENV["WORKERS"].to_i + 5}
Sidekiq.logger.level = :fatal

class Note
  include Sidekiq::Job

  def perform(number)
    $stdout.syswrite "ran #{number}\n"
  end
end

if ARGV == ["produce"]
  ENV["JOBS"].to_i.times do |number|
    Note.perform_async(number)
    $stdout.syswrite "queued #{number}\n"
    sleep ENV["PAUSE_MS"].to_f / 1000
  rescue Redis::BaseError => error
    $stdout.syswrite "error #{error.message}\n"
    sleep 0.1
  end
  $stdout.syswrite "ended\n"
end
