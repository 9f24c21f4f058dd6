import type { TapLine } from '#wire/tap.ts'

/** A request as a node reports it to a tap. */
export const sampleTapLine: TapLine = {
  ageMs: 0,
  requestId: 'r1',
  client: '192.0.2.7',
  caller: '',
  method: 'GET',
  host: 'a.test',
  path: '/',
  status: 200,
  route: '',
  service: 'web',
  task: 'fast',
  taskNode: '',
  stoppedAt: null,
  slowestStep: null,
  reason: '',
  retries: 0,
  guardsMs: 0,
  waitMs: 0,
  connectMs: 0,
  answerMs: 2,
  sendMs: 0,
  notable: null,
}
