import type { AccessLogFormat } from '#model/edge/route-model.ts'
import { handshakeLoad, requestLoad, type EdgeLoad } from './edge-load.ts'

/** One workload of the edge benchmark. `maxRatio` applies to the `io_uring` engine. */
export interface EdgeRow {
  /** For `--rows`. */
  readonly id: string
  readonly name: string
  readonly load: EdgeLoad
  /** The limits for meshd's cost divided by that of a peer. */
  readonly maxRatio: { readonly Traefik?: number; readonly HAProxy?: number }
  readonly goalOfHaproxy?: number
  /** The limit for the cost on epoll divided by the cost on io_uring. */
  readonly maxEpollRatio?: number
  /** Lengthens the warm-up: code that runs once per connection needs longer to be optimised. */
  readonly warmFactor?: number
  /** meshd and Traefik both write an access log in this format. HAProxy takes no part. */
  readonly accessLog?: AccessLogFormat
  /** meshd is compared with itself: with this many routes, its cost may be `maxGrowth` times as high. */
  readonly growth?: { readonly routes: number; readonly maxGrowth: number }
}

const http1 = { name: 'HTTPS/1.1 request, 64 connections', load: requestLoad('--h1', '-c64') }

export const edgeRows: readonly EdgeRow[] = [
  {
    id: 'https',
    ...http1,
    maxRatio: { Traefik: 0.5, HAProxy: 0.9 },
    goalOfHaproxy: 0.75,
    maxEpollRatio: 1.4,
  },
  {
    id: 'h2',
    name: 'HTTP/2 request, 8 × 8 streams',
    load: requestLoad('-c8', '-m8'),
    maxRatio: { Traefik: 0.33, HAProxy: 0.95 },
    goalOfHaproxy: 0.8,
    maxEpollRatio: 1.4,
  },
  {
    id: 'https-4',
    name: 'HTTPS/1.1 request, 4 connections',
    load: requestLoad('--h1', '-c4'),
    maxRatio: { HAProxy: 1.1 },
    goalOfHaproxy: 0.9,
  },
  {
    id: 'handshake',
    name: 'full handshake',
    load: handshakeLoad,
    maxRatio: { Traefik: 1.3 },
    goalOfHaproxy: 0.8,
    maxEpollRatio: 1.15,
    warmFactor: 4,
  },
  { id: 'access-log', ...http1, maxRatio: { Traefik: 0.5 }, accessLog: 'common' },
  { id: 'access-log-json', ...http1, maxRatio: { Traefik: 0.5 }, accessLog: 'json' },
  { id: 'routes', ...http1, maxRatio: {}, growth: { routes: 5000, maxGrowth: 1.1 } },
]
