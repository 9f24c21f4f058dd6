import type { Engine } from '../../src/io/engine.ts'
import type { File } from './nginx.ts'

/** How a request reaches the backend: by a proxy of the same node, or over two nodes. */
export type Path = 'tcp' | 'http' | 'far-tcp' | 'far-http'

/** One line of the table. */
export interface Row {
  /** For `--rows`. */
  readonly id: string
  readonly what: string
  readonly path: Path
  readonly file: File
  readonly connections: number
  /** One connection a request. */
  readonly closes?: true
  readonly unit: 'µs per request' | 'µs per connection' | 'ms per GB' | 'µs to an answer'
  /** What ours over HAProxy's is at most, by engine; one without a limit is only shown. */
  readonly atMost: Readonly<Partial<Record<Engine, number>>>
}

const small = { file: 'small', connections: 64, unit: 'µs per request' } as const
const fresh = { ...small, closes: true, unit: 'µs per connection' } as const
const bulk = { file: 'bulk', connections: 4, unit: 'ms per GB' } as const

export const rows: readonly Row[] = [
  {
    id: 'tcp',
    what: 'TCP keep-alive 1 kB, 64 connections',
    path: 'tcp',
    ...small,
    atMost: { ring: 0.85, net: 1.7 },
  },
  { id: 'tcp-new', what: 'TCP new connection', path: 'tcp', ...fresh, atMost: { ring: 1, net: 2 } },
  { id: 'tcp-bulk', what: 'TCP bulk', path: 'tcp', ...bulk, atMost: { ring: 0.35, net: 1.2 } },
  {
    id: 'http',
    what: 'HTTP keep-alive 1 kB, 64 connections',
    path: 'http',
    ...small,
    atMost: { ring: 0.9, net: 1.8 },
  },
  {
    id: 'far-tcp',
    what: 'two nodes, TCP keep-alive 1 kB, 64 connections',
    path: 'far-tcp',
    ...small,
    atMost: { ring: 0.7, net: 1 },
  },
  {
    id: 'far-tcp-256',
    what: 'two nodes, TCP keep-alive 1 kB, 256 connections',
    path: 'far-tcp',
    ...small,
    connections: 256,
    atMost: { ring: 0.6, net: 0.9 },
  },
  {
    id: 'far-http',
    what: 'two nodes, HTTP keep-alive 1 kB, 64 connections',
    path: 'far-http',
    ...small,
    atMost: { ring: 0.8, net: 1.2 },
  },
  {
    id: 'far-new',
    what: 'two nodes, TCP new connection',
    path: 'far-tcp',
    ...fresh,
    atMost: { ring: 0.15, net: 0.25 },
  },
  {
    id: 'far-bulk',
    what: 'two nodes, TCP bulk',
    path: 'far-tcp',
    ...bulk,
    atMost: { ring: 0.9, net: 1.8 },
  },
  {
    id: 'far-wait',
    what: 'two nodes, TCP, one request at a time: the median wait',
    path: 'far-tcp',
    file: 'small',
    connections: 1,
    unit: 'µs to an answer',
    atMost: { ring: 1.2 },
  },
]
