/**
 * Loaded into every thread of an ingress (`node --import`): once the main thread has chosen the ring,
 * others take all memory that the user may lock, and no worker gets one.
 */
import { isMainThread } from 'node:worker_threads'
import { getSyscalls } from '../../../src/kernel/syscalls.ts'

const outOfMemory = 12
const calls = isMainThread ? null : getSyscalls()
if (calls !== null) Object.assign(calls, { setup: () => -1, errno: () => outOfMemory })
