package report

// Arriving is why a role with a Spec does not run on a node yet, in Node.Idle. Any other reason is a fault.
const Arriving = "its files are on their way"
