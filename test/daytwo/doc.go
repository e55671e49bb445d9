// Package daytwo contains only tests. They change the configuration of a running stack, run `pulumi up`
// under traffic, and evaluate the history with the checker. They have the build tag "cluster", and deploy
// their own stacks.
package daytwo
