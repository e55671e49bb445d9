// Package shop runs Warren's commands beside a small shop of ordinary applications, which use the defaults of
// their libraries. It counts their messages without Warren's help.
package shop
