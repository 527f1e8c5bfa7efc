package program

const Rest = programRest
