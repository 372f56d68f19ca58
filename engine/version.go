package engine

// Version numbers the decisions: it increases with every change after which the same input may lead
// to another decision. Records carry it.
const Version = 20
