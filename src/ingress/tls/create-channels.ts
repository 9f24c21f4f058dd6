import type { Clock } from '../../../mesh/base/clock.ts'
import type { Engine } from '../../io/engine.ts'
import type { Loop } from '../../io/loop.ts'
import { OpenSslChannels } from './openssl-channels.ts'
import type { SecureChannels } from './secure-channel.ts'
import { NodeTlsChannels } from './node-tls-channels.ts'

/** Creates the `SecureChannels` for an engine. io_uring implies `node:ffi`, and with it OpenSSL. */
export const createChannels = (engine: Engine, loop: Loop, clock: Clock): SecureChannels =>
  engine === 'io_uring' ? new OpenSslChannels(loop, clock) : new NodeTlsChannels(clock)
