// The sources with which the Django shop takes orders.

/** An order is a file in the uploads, a row, and an entry in the worker's queue. */
export const orderView = (tag: string): string => String.raw`
import socket
def order(request, number):
    with open('/uploads/%d' % number, 'x') as upload:
        upload.write('order %d' % number)
    connection.cursor().execute('insert into orders values (%s)', [number])
    with socket.create_connection(('redis', 6379)) as redis:
        redis.sendall(b'rpush orders %d\r\n' % number)
        assert redis.recv(99).startswith(b':')
    return HttpResponse('${tag}')
urlpatterns.append(path('orders/<int:number>', order))
`

/** Copies each upload into its row. */
export const worker = String.raw`
import signal, socket
from django.db import connection
stops = []
signal.signal(signal.SIGTERM, lambda *_: stops.append(True))
redis = socket.create_connection(('redis', 6379)).makefile('rwb')
while not stops:
    redis.write(b'blpop orders 0.2\r\n')
    redis.flush()
    if redis.readline() == b'*2\r\n':
        number = int([redis.readline() for _ in range(4)][-1])
        with open('/uploads/%d' % number) as upload:
            connection.cursor().execute('update orders set upload = %s where id = %s', [upload.read(), number])
`

export const ordersTable = 'create table orders (id int primary key, upload text)'
