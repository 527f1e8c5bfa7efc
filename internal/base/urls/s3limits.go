package urls

// The limits of Amazon S3, in bytes.
const (
	// S3KeyMax is the longest key.
	S3KeyMax = 1024
	// S3PutMax is the largest object that one request can store.
	S3PutMax = 5 << 30
)
