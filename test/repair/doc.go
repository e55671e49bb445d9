// Package repair tests the automatic repairs on real clusters: what the agents repair, what they leave alone,
// and what happens when a repair does not help.
package repair
