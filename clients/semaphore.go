package clients

import "context"

// semaphore is a counting semaphore. Its capacity is the number of permits.
type semaphore chan struct{}

// acquire takes a permit, waiting for it until ctx ends or closing is closed.
func (s semaphore) acquire(ctx context.Context, closing <-chan struct{}) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	select {
	case s <- struct{}{}:
		return nil
	default:
	}
	select {
	case s <- struct{}{}:
		return nil
	case <-closing:
		return ErrClosed
	case <-ctx.Done():
		return ctx.Err()
	}
}

// release gives a permit back.
func (s semaphore) release() { <-s }

// drain takes all permits for good, waiting for them until ctx ends.
func (s semaphore) drain(ctx context.Context) error {
	for range cap(s) {
		if err := s.acquire(ctx, nil); err != nil {
			return err
		}
	}
	return nil
}
