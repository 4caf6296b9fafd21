# `db` keeps records on a volume with the CGI script in SCRIPT, and `proxy` publishes it.
services:
  db:
    image: box
    command: sh -c 'mkdir -p /www/cgi-bin; cd /www; printf %s "$$SCRIPT" > cgi-bin/records; chmod +x cgi-bin/records; exec httpd -f'
    environment: [SCRIPT]
    volumes: ["data:/data"]
    stop_signal: SIGKILL
  proxy:
    image: box
    command: nc -ll -p 80 -e nc db 80
    ports: ["${PORT}:80"]
    stop_signal: SIGKILL
volumes:
  data:
