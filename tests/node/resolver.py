"""A DNS server on the given address that answers every question with the address 192.0.2.99."""

import socket
import sys

server = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
server.bind((sys.argv[1], 53))
while True:
    query, client = server.recvfrom(4096)
    question = query[12 : query.index(0, 12) + 5]
    header = query[:2] + bytes.fromhex("8180 0001 0001 0000 0000")
    server.sendto(header + question + bytes.fromhex("c00c 0001 0001 0000003c 0004 c0000263"), client)
