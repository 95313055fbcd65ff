# The jobs of `rails.rb`, which Sidekiq's worker loads too.
require "sidekiq"
require "sidekiq/job_retry"
require "sidekiq/scheduled"

Sidekiq.configure_client { |config| config.redis = {url: "redis://127.0.0.1:#{ENV["APP_PORT"]}"} }
Sidekiq.configure_server do |config|
  config.redis = {url: "redis://127.0.0.1:#{ENV["WORKER_PORT"]}"}
  config.options[:poll_interval_average] = 0.1
  # Sidekiq adds up to 5 s by chance to its first look at the schedule, and 10 s to a retry.
  Sidekiq::Scheduled::Poller.define_method(:initial_wait) {}
  Sidekiq::JobRetry.define_method(:delay_for) { |*| 0.1 }
end

class Note
  include Sidekiq::Job

  def perform(list, value) = Sidekiq.redis { |client| client.rpush(list, value) }
end

class ThirdTime
  include Sidekiq::Job

  def perform(name)
    raise "as asked" if Sidekiq.redis { |client| client.incr(name) } < 3
  end
end
