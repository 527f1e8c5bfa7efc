// Package drivers registers the drivers of the connectors that need a large client library: Kafka, Postgres, Redis, S3
// and SQLite. See connector.DriverSlot.
//
// Importing this package links all of those libraries. Only the entry points of a program may therefore do so: the
// command, the public packages that build roles from a pipeline file, and tests that need a driver.
package drivers

import (
	"weir/internal/connector/kafka"
	"weir/internal/connector/kafka/kafkaconfig"
	"weir/internal/connector/postgres"
	"weir/internal/connector/postgres/postgresconfig"
	"weir/internal/connector/redis"
	"weir/internal/connector/redis/redisconfig"
	"weir/internal/connector/s3"
	"weir/internal/connector/s3/s3config"
	"weir/internal/connector/sqlite"
	"weir/internal/connector/sqlite/sqliteconfig"
)

// Register registers all drivers. It may be called any number of times, also concurrently.
func Register() {
	kafkaconfig.Slot.Register(kafka.Driver{})
	postgresconfig.Slot.Register(postgres.Driver{})
	redisconfig.Slot.Register(redis.Driver{})
	s3config.Slot.Register(s3.Driver{})
	s3.RegisterForPublishing()
	sqliteconfig.Slot.Register(sqlite.Driver{})
}
