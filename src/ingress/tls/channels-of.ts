import type { Clock } from '../../../mesh/base/clock.ts'
import type { Engine } from '../../io/engine.ts'
import type { Loop } from '../../io/loop.ts'
import { OpenSslChannels } from './openssl-channels.ts'
import type { SecureChannels } from './secure-channel.ts'
import { NodeTlsChannels } from './node-tls-channels.ts'

/** Where there is a ring there is `node:ffi`, and with it the OpenSSL inside Node. */
export const channelsOf = (engine: Engine, loop: Loop, clock: Clock): SecureChannels =>
  engine === 'io_uring' ? new OpenSslChannels(loop, clock) : new NodeTlsChannels(clock)
