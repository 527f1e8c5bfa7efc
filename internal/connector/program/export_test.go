package program

const OrphanOutputTimeout = leftoverChildTimeout
