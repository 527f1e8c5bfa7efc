package mux

// KindBackup is the kind of stream from the node that coordinates a full backup to each node that contributes to it. It
// uses a data connection.
const KindBackup Kind = 20
