package topology

// LayoutVersion is the version of the algorithm with which ComputeFor derives a node's links from the pipelines and
// the roster.
//
// Deprecated: Every release computes the same links for a pipeline that it can run, so there is nothing to compare.
const LayoutVersion = 1
