# Stand-ins for the images that would come from a registry. build.sh prepares the context.

# The process that holds a pod's namespaces.
FROM scratch AS pause
COPY catatonit /
USER 65535:65535
ENTRYPOINT ["/catatonit", "-P"]

FROM scratch AS node
ADD debian.tar /
COPY node /usr/local
ENV PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin

# Based on the Node stand-in, because conda-forge's node, which the backup image copies, needs the libraries beside it.
FROM node AS postgres
COPY postgresql /opt/postgresql
COPY --chmod=755 postgres-entrypoint.sh /usr/local/bin/docker-entrypoint.sh
RUN groupadd --gid 999 postgres \
  && useradd --uid 999 --gid 999 --home-dir /var/lib/postgresql postgres \
  && install --directory --owner 999 --group 999 --mode 1777 /var/lib/postgresql \
  && install --directory --owner 999 --group 999 --mode 3777 /var/run/postgresql \
  && echo "unix_socket_directories = '/var/run/postgresql'" >>/opt/postgresql/share/postgresql.conf.sample \
  && echo "listen_addresses = '*'" >>/opt/postgresql/share/postgresql.conf.sample
# The official image's programs have this socket directory compiled in.
ENV PATH=$PATH:/opt/postgresql/bin PGDATA=/var/lib/postgresql/18/docker PGHOST=/var/run/postgresql LANG=C.UTF-8
VOLUME /var/lib/postgresql
STOPSIGNAL SIGINT
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["postgres"]
