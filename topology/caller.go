package topology

// TagCaller is the tag of the node within a command that runs a pipeline on a cluster. It gets no vote, since it will soon be gone.
const TagCaller = "weir-caller"
