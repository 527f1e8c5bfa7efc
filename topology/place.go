package topology

// Place says where a node runs. The nodes of one machine or one zone may fail together.
type Place struct {
	Zone    string // "" = none was given
	Machine string
}
