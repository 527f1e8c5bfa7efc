package topology

// Compression says how the links of an edge compress its records. "" is CompressAuto.
type Compression string

// The kinds of compression.
const (
	CompressAuto Compression = "auto" // what pays at the link's present speed
	CompressOff  Compression = "off"
	CompressS2   Compression = "s2"
	CompressZstd Compression = "zstd"
)
