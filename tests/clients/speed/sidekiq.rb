# Sidekiq's part in `benches/parts/jobs.py`, loaded by its worker: queues JOBS numbers, and prints the seconds from the first job to the last,
# and their sum.
JOBS = ENV["JOBS"].to_i
Redis.silence_deprecations = true
Sidekiq.redis = {url: "redis://127.0.0.1:#{ENV["PORT"]}"}
Sidekiq.logger.level = :error

class Add
  include Sidekiq::Job

  def perform(number)
    $begin ||= Time.now
    $sum = $sum.to_i + number
    return if number < JOBS
    $stdout.syswrite "#{Time.now - $begin} #{$sum}\n"
    exit!(0)
  end
end

Add.perform_bulk((1..JOBS).map { |number| [number] })
