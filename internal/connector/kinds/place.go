package kinds

// PlaceOf names the table or the stream that a sink fills, for a message.
func PlaceOf(s *Sink) string {
	switch {
	case s.SQLite != nil:
		return "table " + s.SQLite.Table + " of " + s.SQLite.File
	case s.Postgres != nil:
		return "table " + s.Postgres.Table
	case s.Redis != nil:
		return "stream " + s.Redis.Stream
	}
	return "its destination"
}
