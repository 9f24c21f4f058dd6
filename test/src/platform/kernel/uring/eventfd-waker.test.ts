import assert from 'node:assert/strict'
import { readFileSync, readlinkSync, writeSync } from 'node:fs'
import { test } from 'node:test'
import { getSyscalls } from '#platform/kernel/syscalls.ts'
import { EventfdWaker } from '#platform/kernel/uring/eventfd-waker.ts'
import { eventually } from '#test/support/eventually.ts'

const calls = process.platform === 'linux' ? getSyscalls() : null
const skip = calls === null

// The waker depends on undocumented behaviour of Node, which an upgrade could change.
test("wakes Node's event loop on each signal and finds its epoll instance", { skip }, async (t) => {
  assert.ok(calls !== null)
  let wakes = 0
  const waker = new EventfdWaker(calls, () => (wakes += 1))
  t.after(() => waker.destroy())
  assert.equal(readlinkSync(`/proc/self/fd/${waker.fd}`), 'anon_inode:[eventfd]')
  for (const expected of [1, 2]) {
    writeSync(waker.fd, new Uint8Array(BigUint64Array.of(1n).buffer))
    await eventually(() => assert.equal(wakes, expected))
  }
  const watched = readFileSync(`/proc/self/fdinfo/${waker.epollFd}`, 'utf8')
  assert.match(watched, new RegExp(`^tfd:\\s+${waker.fd} `, 'm'))
})
