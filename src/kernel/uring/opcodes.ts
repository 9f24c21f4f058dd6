/** The system call that hands over and collects, and its flag for the latter. */
export const enterNumber = 426
export const getEvents = 1
/** What one asks of a ring, in the kernel's numbers. */
export const operation = {
  pollAdd: 6,
  sendMessage: 9,
  timeout: 11,
  accept: 13,
  cancel: 14,
  close: 19,
  send: 26,
  receive: 27,
  message: 40,
} as const
export const selectBuffer = 1 << 13
export const silentSuccess = 1 << 14
/** In the word of the operation: try nothing before there is something. */
export const pollFirst = 1 << 16
export const repeatedAccept = 1 << 16
export const repeatedReceive = 1 << 17
export const readable = 1
/** The event of a socket that has room, and no error. */
export const writable = 4
/** POLLRDHUP: the peer has half-closed. A ring tells of it whether it was asked for or not. */
export const halfClosed = 0x2000
/** In the length of a poll: it tells of every change, until it is cancelled. */
export const repeatedPoll = 1
/** MSG_DONTWAIT, MSG_NOSIGNAL, and MSG_WAITALL: to take a part only is a failure, and told. */
export const sendFlags = 0x4140
/** MSG_MORE. */
export const moreFollows = 0x8000
