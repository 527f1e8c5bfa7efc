package program

const OrphanOutputTimeout = orphanOutputTimeout
